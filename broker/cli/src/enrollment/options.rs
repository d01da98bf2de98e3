//! The options of `create` and `update`, for enrollments and groups.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use ironhub_client::provisioning::Collection;
use serde::Serialize;
use serde_json::{Value, json};

use crate::CommandError;
use crate::ca::read_certificate;
use crate::confirmation::devices::EnrollmentChange;
use crate::json_argument::parse_json_object;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Reprovisioning {
    /// Move the device with its twin
    Migrate,
    /// Move the device, and give it the initial twin
    Reset,
    /// Keep the device in its first hub
    Never,
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
enum Allocation {
    /// Spread devices over the hubs by weight
    Hashed,
    /// Prefer this hub
    GeoLatency,
    /// Use the hub of --hub
    Static,
}

#[derive(Clone, Debug, Args)]
pub(super) struct EnrollmentOptions {
    /// Primary key, 16 to 64 bytes in base64 [default: generated]
    #[arg(long, value_name = "KEY", conflicts_with_all = ["certificate", "secondary_certificate", "ca"])]
    primary_key: Option<String>,
    /// Secondary key [default: generated]
    #[arg(long, value_name = "KEY", conflicts_with_all = ["certificate", "secondary_certificate", "ca"])]
    secondary_key: Option<String>,
    /// PEM file with the certificate of the device, or with the one that signs those of a group
    #[arg(long, value_name = "FILE", conflicts_with = "ca")]
    certificate: Option<PathBuf>,
    /// PEM file with another such certificate
    #[arg(long, value_name = "FILE", conflicts_with = "ca")]
    secondary_certificate: Option<PathBuf>,
    /// Authority from `ironhub ca` that signs the certificates of a group
    #[arg(long, value_name = "NAME")]
    ca: Option<String>,
    /// Id of the device in its hub; not for groups [default: the registration id]
    #[arg(long, value_name = "ID")]
    device_id: Option<String>,
    /// Maximum number of devices that register through a group, or `default` [default: 90 % of provisioning.max_registrations]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    max_devices: Option<Value>,
    /// Tags of a new device
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    tags: Option<Value>,
    /// Desired properties of a new device
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    desired: Option<Value>,
    /// Create IoT Edge devices [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    edge: Option<bool>,
    /// Sign the certificate requests of devices [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    issue_certificates: Option<bool>,
    /// Host names of the permitted hubs, separated by commas; an empty text permits all [default: all]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    hub: Option<Vec<String>>,
    /// How to choose among the permitted hubs [default: hashed]
    #[arg(long, value_name = "POLICY", conflicts_with = "webhook")]
    allocation: Option<Allocation>,
    /// URL of a webhook that decides about each registration
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Policy for a device that registers again and gets another hub [default: migrate]
    #[arg(long, value_name = "POLICY")]
    reprovision: Option<Reprovisioning>,
    /// Replace the credentials of existing devices from this source: `imported`, or the id of another enrollment or group.
    /// Repeatable; an empty text permits none [default: none]
    #[arg(long, value_name = "SOURCE", value_delimiter = ',')]
    take_over: Option<Vec<String>>,
}

impl EnrollmentOptions {
    pub(super) fn change(&self) -> EnrollmentChange {
        let texts = [&self.primary_key, &self.secondary_key, &self.ca];
        EnrollmentChange {
            replaces_credentials: texts.into_iter().any(Option::is_some)
                || self.certificate.is_some()
                || self.secondary_certificate.is_some(),
            ends_certificates: self.issue_certificates == Some(false),
        }
    }

    /// Changes the members of a record for which there is an option.
    pub(super) fn apply(
        &self,
        collection: Collection,
        record: &mut Value,
    ) -> Result<(), CommandError> {
        let is_group = collection == Collection::Groups;
        if is_group && self.device_id.is_some() {
            return Err(CommandError::Usage("--device-id is not valid for groups".into()));
        }
        if !is_group && self.ca.is_some() {
            return Err(CommandError::Usage("--ca is valid only for groups".into()));
        }
        if !is_group && self.max_devices.is_some() {
            return Err(CommandError::Usage("--max-devices is valid only for groups".into()));
        }
        self.apply_credentials(is_group, &mut record["attestation"])?;
        let custom = self.webhook.as_ref().map(|_| json!("custom"));
        let reprovisioning = self.reprovision.map(|policy| {
            json!({
                "updateHubAssignment": policy != Reprovisioning::Never,
                "migrateDeviceData": policy == Reprovisioning::Migrate,
            })
        });
        let hubs = self.hub.as_deref().map(to_list);
        for (path, value) in [
            ("deviceId", self.device_id.as_deref().map(Value::from)),
            ("maxDevices", self.max_devices.clone()),
            ("initialTwin/tags", self.tags.clone()),
            ("initialTwin/properties/desired", self.desired.clone()),
            ("capabilities/iotEdge", self.edge.map(Value::from)),
            (
                "credentialPolicyName",
                self.issue_certificates.map(|on| json!(on.then_some("default"))),
            ),
            ("iotHubHostName", hubs.as_ref().map(|_| Value::Null)),
            ("iotHubs", hubs),
            ("allocationPolicy", self.allocation.map(|policy| json!(policy)).or(custom)),
            ("customAllocationDefinition/webhookUrl", self.webhook.as_deref().map(Value::from)),
            ("reprovisionPolicy", reprovisioning),
            ("takeOver", self.take_over.as_deref().map(to_list)),
        ] {
            if let Some(value) = value {
                *path.split('/').fold(&mut *record, |parent, name| &mut parent[name]) = value;
            }
        }
        Ok(())
    }

    /// The hub reads only the members of the attestation's type.
    fn apply_credentials(
        &self,
        is_group: bool,
        attestation: &mut Value,
    ) -> Result<(), CommandError> {
        for (name, key) in
            [("primaryKey", &self.primary_key), ("secondaryKey", &self.secondary_key)]
        {
            if let Some(key) = key {
                attestation["type"] = "symmetricKey".into();
                attestation["symmetricKey"][name] = key.as_str().into();
            }
        }
        let member = if is_group { "signingCertificates" } else { "clientCertificates" };
        for (name, file) in
            [("primary", &self.certificate), ("secondary", &self.secondary_certificate)]
        {
            if let Some(file) = file {
                attestation["type"] = "x509".into();
                attestation["x509"]["caReferences"] = Value::Null;
                attestation["x509"][member][name] = json!({ "certificate": read_first(file)? });
            }
        }
        if let Some(name) = &self.ca {
            *attestation =
                json!({ "type": "x509", "x509": { "caReferences": { "primary": name } } });
        }
        Ok(())
    }
}

fn parse_limit(text: &str) -> Result<Value, &'static str> {
    match text {
        "default" => Ok(Value::Null),
        _ => text.parse::<u64>().map(Value::from).or(Err("the limit must be a number, or default")),
    }
}

fn to_list(names: &[String]) -> Value {
    names.iter().map(String::as_str).filter(|name| !name.is_empty()).collect()
}

/// Reads the first certificate of a PEM file, without the chain or the private key that may be in the same file.
fn read_first(file: &Path) -> Result<String, CommandError> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let usage = |why: String| CommandError::Usage(format!("cannot use {}: {why}", file.display()));
    let pem = read_certificate(file).map_err(|error| usage(error.to_string()))?;
    let pem = String::from_utf8_lossy(&pem);
    let content = pem.split_once(BEGIN).and_then(|(_, rest)| rest.split_once(END));
    let (content, _) =
        content.ok_or_else(|| usage("it contains no certificate in PEM format".into()))?;
    Ok(format!("{BEGIN}{content}{END}\n"))
}
