//! Connection strings (service-protocols.md 1.4): `Name=value;Name=value`. Values can contain `=`.

use std::fmt;

use super::ClientError;
use super::sas::{KeyForm, expiry_from_now, token};

/// `HostName=…;SharedAccessKeyName=…;SharedAccessKey=…`.
#[derive(Clone, PartialEq, Eq)]
pub struct ServiceConnectionString {
    /// Host name of the hub, without the port.
    pub host: String,
    /// Port after the host name, if any.
    pub port: Option<u16>,
    /// Name of the shared access policy.
    pub policy: String,
    /// Key of the policy in base64.
    pub key: String,
}

/// `HostName=…;DeviceId=…;SharedAccessKey=…`.
#[derive(Clone, PartialEq, Eq)]
pub struct DeviceConnectionString {
    /// Host name of the hub, without the port.
    pub host: String,
    /// Port after the host name, if any.
    pub port: Option<u16>,
    /// Device id.
    pub device: String,
    /// Key of the device in base64.
    pub key: String,
}

/// `Endpoint=sb://…/;SharedAccessKeyName=…;SharedAccessKey=…;EntityPath=…`.
#[derive(Clone, PartialEq, Eq)]
pub struct EventHubConnectionString {
    /// Host name of the namespace, without the port.
    pub host: String,
    /// Port after the host name, if any.
    pub port: Option<u16>,
    /// Name of the shared access policy.
    pub policy: String,
    /// Key of the policy, as text.
    pub key: String,
    /// Name of the event hub.
    pub entity_path: String,
}

impl ServiceConnectionString {
    /// Parses the string. Field names are case-insensitive, and unknown fields are ignored.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        let fields = Fields::parse(text)?;
        if fields.get("DeviceId").is_some() {
            return Err(ClientError::ConnectionString(
                "this is the connection string of a device; use that of a shared access policy, such as iothubowner"
                    .into(),
            ));
        }
        let (host, port) = split_port(fields.need("HostName")?)?;
        let policy = fields.need("SharedAccessKeyName")?.to_owned();
        let key = fields.need("SharedAccessKey")?.to_owned();
        Ok(Self { host, port, policy, key })
    }
}

impl DeviceConnectionString {
    /// Whether the text is the connection string of a device. It can still be invalid.
    pub fn is_device_string(text: &str) -> bool {
        Fields::parse(text).is_ok_and(|fields| fields.get("DeviceId").is_some())
    }

    /// Parses the string of a device with a key. Field names are case-insensitive, and unknown fields are ignored.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        let fields = Fields::parse(text)?;
        for (name, owner) in [("ModuleId", "a module"), ("x509", "a device with a certificate")] {
            if fields.get(name).is_some() {
                let reason = format!(
                    "this is the connection string of {owner}; use that of a device with a key"
                );
                return Err(ClientError::ConnectionString(reason));
            }
        }
        let (host, port) = split_port(fields.need("HostName")?)?;
        let device = fields.need("DeviceId")?.to_owned();
        let key = fields.need("SharedAccessKey")?.to_owned();
        Ok(Self { host, port, device, key })
    }

    /// Creates a token for all resources of the device. Returns an error if the key is not valid base64.
    pub fn token(&self) -> Result<String, ClientError> {
        let resource = format!("{}/devices/{}", self.host, self.device);
        // Without a policy, the token is signed with the key of the device (device-protocols.md 1.3).
        token(&resource, "", &self.key, KeyForm::Decoded, expiry_from_now())
    }
}

impl EventHubConnectionString {
    /// Parses the string. Field names are case-insensitive, and unknown fields are ignored.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        let fields = Fields::parse(text)?;
        let endpoint = fields.need("Endpoint")?;
        let authority = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
        let authority = authority.split_once('/').map_or(authority, |(host, _)| host);
        let (host, port) = split_port(authority)?;
        let policy = fields.need("SharedAccessKeyName")?.to_owned();
        let key = fields.need("SharedAccessKey")?.to_owned();
        let entity_path = fields.need("EntityPath")?.to_owned();
        Ok(Self { host, port, policy, key, entity_path })
    }

    /// Returns the audience of a token for the event hub, and a new token.
    pub fn token(&self) -> Result<(String, String), ClientError> {
        let audience = format!("sb://{}/{}", self.host, self.entity_path);
        let token = token(&audience, &self.policy, &self.key, KeyForm::Text, expiry_from_now())?;
        Ok((audience, token))
    }
}

/// The fields of any connection string.
pub struct Fields<'t>(Vec<(&'t str, &'t str)>);

impl<'t> Fields<'t> {
    /// Splits the string. Errors never quote it.
    pub fn parse(text: &'t str) -> Result<Self, ClientError> {
        let pairs = text.trim().split(';').filter(|part| !part.trim().is_empty());
        pairs
            .map(|part| part.trim().split_once('='))
            .collect::<Option<Vec<_>>>()
            .map(Self)
            .ok_or_else(|| {
                ClientError::ConnectionString("must have the form Name=value;Name=value".into())
            })
    }

    /// Finds a field in any letter case. An empty one counts as missing.
    pub fn get(&self, name: &str) -> Option<&'t str> {
        let found = self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| *value).filter(|value| !value.is_empty())
    }

    fn need(&self, name: &str) -> Result<&'t str, ClientError> {
        self.get(name).ok_or_else(|| ClientError::ConnectionString(format!("{name} is missing")))
    }
}

fn split_port(authority: &str) -> Result<(String, Option<u16>), ClientError> {
    match authority.rsplit_once(':') {
        None => Ok((authority.to_owned(), None)),
        Some((host, port)) => {
            let port = port.parse().map_err(|_| {
                ClientError::ConnectionString(format!("{port:?} is not a valid port number"))
            })?;
            Ok((host.to_owned(), Some(port)))
        }
    }
}

/// Omits the key, so that it cannot appear in logs.
impl fmt::Debug for ServiceConnectionString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceConnectionString({:?}, {:?})", self.host, self.policy)
    }
}

/// Omits the key, so that it cannot appear in logs.
impl fmt::Debug for DeviceConnectionString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DeviceConnectionString({:?}, {:?})", self.host, self.device)
    }
}

/// Omits the key, so that it cannot appear in logs.
impl fmt::Debug for EventHubConnectionString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "EventHubConnectionString({:?}, {:?}, {:?})",
            self.host, self.policy, self.entity_path
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        let found = ServiceConnectionString::parse(text)
            .map(|c| format!("{} {:?} {} {}", c.host, c.port, c.policy, c.key))
            .map_err(|error| error.to_string());
        match expected {
            Ok(expected) => assert_eq!(found.as_deref(), Ok(expected), "{text}"),
            Err(part) => {
                assert!(found.as_ref().is_err_and(|e| e.contains(part)), "{text}: {found:?}")
            }
        }
    }

    #[test]
    fn a_service_string_needs_host_policy_and_key() {
        let good = "HostName=h;SharedAccessKeyName=iothubowner;SharedAccessKey=abc==";
        check(good, Ok("h None iothubowner abc=="));
        check(&format!(" {good}; \n"), Ok("h None iothubowner abc=="));
        check("hostname=h:8443;sharedaccesskeyname=p;sharedaccesskey=k", Ok("h Some(8443) p k"));
        check("HostName=h;SharedAccessKeyName=p", Err("SharedAccessKey is missing"));
        check("HostName=;SharedAccessKeyName=p;SharedAccessKey=k", Err("HostName is missing"));
        check("HostName=h:x;SharedAccessKeyName=p;SharedAccessKey=k", Err("not a valid port"));
        check("nonsense", Err("Name=value"));
        check("", Err("HostName is missing"));
        check("HostName=h;DeviceId=d;SharedAccessKey=k", Err("connection string of a device"));
    }

    #[test]
    fn a_device_string_needs_a_device_and_a_key() {
        let good = "HostName=h:8443;DeviceId=d=1;SharedAccessKey=abc==";
        assert!(DeviceConnectionString::is_device_string(good));
        let found = DeviceConnectionString::parse(good).unwrap();
        assert_eq!((found.host.as_str(), found.port), ("h", Some(8443)));
        assert_eq!((found.device.as_str(), found.key.as_str()), ("d=1", "abc=="));
        for (text, part) in [
            ("HostName=h;DeviceId=d", "SharedAccessKey is missing"),
            ("HostName=h;DeviceId=d;ModuleId=m;SharedAccessKey=k", "of a module"),
            ("HostName=h;DeviceId=d;x509=true", "certificate"),
        ] {
            let error = DeviceConnectionString::parse(text).unwrap_err().to_string();
            assert!(
                DeviceConnectionString::is_device_string(text) && error.contains(part),
                "{text}: {error}"
            );
        }
        assert!(!DeviceConnectionString::is_device_string("HostName=h;SharedAccessKeyName=p"));
        assert!(!DeviceConnectionString::is_device_string("nonsense"));
    }

    #[test]
    fn an_event_hub_string_has_a_host_and_an_entity() {
        let text = "Endpoint=sb://localhost/;SharedAccessKeyName=p;SharedAccessKey=k=;EntityPath=e";
        let found = EventHubConnectionString::parse(text).unwrap();
        assert_eq!((found.host.as_str(), found.port), ("localhost", None));
        assert_eq!((found.key.as_str(), found.entity_path.as_str()), ("k=", "e"));
        let text = "Endpoint=sb://h:15671;SharedAccessKeyName=p;SharedAccessKey=k;EntityPath=e";
        assert_eq!(EventHubConnectionString::parse(text).unwrap().port, Some(15671));
    }
}
