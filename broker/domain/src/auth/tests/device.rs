use super::*;
use crate::HubError;
use crate::auth::{
    AnyId, Permissions, Policy, PolicySet, SasToken, SymmetricKeys, authenticate_device,
};
use crate::event::{AuthMethod, AuthScope, AuthType};
use crate::ids::{DeviceId, ModuleId};
use crate::test_values::keys;
use crate::time::UnixMs;

fn policies() -> PolicySet {
    let policy = |name: &str, permissions| Policy {
        name: name.into(),
        keys: keys(OTHER_KEY, KEY),
        permissions,
    };
    PolicySet::new(vec![
        policy("device", Permissions::DEVICE_CONNECT),
        policy("service", Permissions::SERVICE_CONNECT),
    ])
}

/// Authenticates as `device` with this token.
fn ask(token: &str, device: &str, module: Option<&str>) -> Result<(AuthScope, AuthType), HubError> {
    ask_with(token, device, module, &keys(KEY, KEY))
}

fn ask_with(
    token: &str,
    device: &str,
    module: Option<&str>,
    keys: &SymmetricKeys,
) -> Result<(AuthScope, AuthType), HubError> {
    let device = DeviceId::new(device).unwrap();
    let module = module.map(|id| ModuleId::new(id).unwrap());
    let token = SasToken::parse(token)?;
    let module = module.as_ref();
    let proven =
        authenticate_device(&token, HOST, &device, module, keys, &policies(), &AnyId, NOW)?;
    assert_eq!(proven.expires, UnixMs(1_900_000_000_000));
    let AuthMethod { scope, kind } = proven.method;
    let of_policy = policies().permissions_of(proven.key) == Permissions::DEVICE_CONNECT;
    assert_eq!(
        (keys.has(proven.key), of_policy),
        (kind == AuthType::SymmetricKey, kind == AuthType::Sas)
    );
    Ok((scope, kind))
}

fn signed(sr: &str) -> String {
    signed_with(sr, KEY)
}

fn signed_with(sr: &str, key: &str) -> String {
    let sig = quoted(&hmac(&decoded(key), &format!("{sr}\n{SE}")));
    format!("SharedAccessSignature sr={sr}&sig={sig}&se={SE}")
}

const OWN_KEY: Result<(AuthScope, AuthType), HubError> =
    Ok((AuthScope::Device, AuthType::SymmetricKey));

#[test]
fn reference_tokens_are_valid() {
    for (sr, sig) in [
        ("hub.example.net%2Fdevices%2Fdev1", "5IAqOvUyEbgAlHzQ3j2z7e2mILfkORWo1xrDYoo7JWM%3D"),
        ("hub.example.net%2fdevices%2fdev1", "v0lYyDZhedvSWiL2aOgcFeXy7brkiN3Vfij5bOkvq%2BU%3D"),
        ("hub.example.net/devices/dev1", "MKsxbSE9dpNplr0csexRJNteZtMWor59qsKlxe%2FEJB0%3D"),
    ] {
        let token = format!("SharedAccessSignature sr={sr}&sig={sig}&se={SE}");
        assert_eq!(ask(&token, "dev1", None), OWN_KEY, "{sr}");
        assert_eq!(
            ask_with(&token, "dev1", None, &keys(OTHER_KEY, KEY)),
            OWN_KEY,
            "{sr}: secondary key"
        );
        assert!(ask_with(&token, "dev1", None, &keys(OTHER_KEY, OTHER_KEY)).is_err(), "{sr}");
    }
    let module = "SharedAccessSignature sr=hub.example.net%2Fdevices%2Fdev1%2Fmodules%2Fmod1\
                  &sig=pIRAg66wiUEjv4T51eeEkIwsYRSL5yhkRVbpS6yVvos%3D&se=1900000000";
    assert_eq!(ask(module, "dev1", Some("mod1")), Ok((AuthScope::Module, AuthType::SymmetricKey)));
}

#[test]
fn tokens_of_real_clients_are_accepted() {
    let lines: Vec<&str> = include_str!("tokens.txt").lines().collect();
    let tokens = lines.windows(2).filter(|pair| pair[1].starts_with("SharedAccessSignature"));
    let mut count = 0;
    for pair in tokens {
        let client = pair[0];
        let (module, scope) = if client.starts_with("module ") {
            (Some("m#1"), AuthScope::Module)
        } else {
            (None, AuthScope::Device)
        };
        let result = ask(pair[1], "a#b+c%20(d)!'*?:@$,=_.", module);
        assert_eq!(result, Ok((scope, AuthType::SymmetricKey)), "{client}");
        count += 1;
    }
    assert_eq!(count, 13);
}

#[test]
fn token_may_encode_scope_differently_than_signed_text() {
    for signed_text in [
        "hub.example.net/devices/dev1",
        "hub.example.net%2fdevices%2fdev1",
        "hub.example.net%2Fdevices%2Fdev1",
    ] {
        let sig = quoted(&hmac(&decoded(KEY), &format!("{signed_text}\n{SE}")));
        for sr in ["hub.example.net%2Fdevices%2Fdev1", "hub.example.net/devices/dev1"] {
            let token = format!("SharedAccessSignature sr={sr}&sig={sig}&se={SE}");
            assert_eq!(ask(&token, "dev1", None), OWN_KEY, "{signed_text} sent as {sr}");
        }
    }
}

#[test]
fn scope_covers_whole_segments_of_its_host() {
    for (sr, device, module, good) in [
        ("hub.example.net/devices/dev1", "dev1", None, true),
        ("HUB.Example.NET/Devices/dev1/", "dev1", None, true),
        ("hub.example.net:8883/devices/dev1", "dev1", None, true),
        ("hub.example.net/devices/dev1/api-version=2016-11-14", "dev1", None, true),
        ("hub.example.net/devices/dev1", "dev1", Some("m"), true),
        ("hub.example.net/devices/dev1/modules/m", "dev1", Some("m"), true),
        ("hub.example.net/devices/dev1/modules/m", "dev1", Some("n"), false),
        ("hub.example.net/devices/dev1/modules/m", "dev1", None, false),
        ("hub.example.net/devices/dev1", "dev10", None, false),
        ("hub.example.net/devices/dev1", "dev", None, false),
        ("hub.example.net/devices/Dev1", "dev1", None, true),
        ("hub.example.net/devices/dev1/messages/events", "dev1", None, false),
        ("other.example.net/devices/dev1", "dev1", None, false),
        ("devices/dev1", "dev1", None, false),
        ("", "dev1", None, false),
        // The key of a device is valid only for this device, with any scope.
        ("hub.example.net/devices", "dev1", None, true),
        ("hub.example.net", "dev1", None, true),
        ("hub.example.net/dev1", "dev1", None, true),
        ("hub.example.net/dev2", "dev1", None, false),
    ] {
        assert_eq!(ask(&signed(sr), device, module).is_ok(), good, "{sr} for {device} {module:?}");
    }
}

#[test]
fn policy_with_device_connect_authenticates_devices_in_its_scope() {
    let hub = Ok((AuthScope::Hub, AuthType::Sas));
    let none = keys("", "");
    for sr in ["hub.example.net", "hub.example.net%2Fdevices", "hub.example.net%2Fdevices%2Fdev1"] {
        for key in [KEY, OTHER_KEY] {
            let token = signed_with(sr, key);
            assert_eq!(ask_with(&format!("{token}&skn=device"), "dev1", None, &none), hub, "{sr}");
            assert!(ask_with(&format!("{token}&skn=service"), "dev1", None, &none).is_err());
            assert!(ask_with(&format!("{token}&skn=nobody"), "dev1", None, &none).is_err());
            assert!(ask_with(&token, "dev1", None, &none).is_err(), "token without policy");
        }
    }
    for sr in ["hub.example.net%2Fdevices%2Fdev2", "hub.example.net%2Fdev1"] {
        let narrow = signed_with(sr, OTHER_KEY);
        assert!(ask_with(&format!("{narrow}&skn=device"), "dev1", None, &none).is_err(), "{sr}");
    }
}

#[test]
fn device_with_the_name_of_a_policy_uses_its_own_keys() {
    let token = signed("hub.example.net%2Fdevices%2Fdevice");
    assert_eq!(ask(&format!("{token}&skn=device"), "device", None), OWN_KEY);
}

#[test]
fn empty_key_does_not_authenticate_device_without_keys() {
    let sr = "hub.example.net/devices/dev1";
    let sig = quoted(&hmac(b"", &format!("{sr}\n{SE}")));
    let token = format!("SharedAccessSignature sr={sr}&sig={sig}&se={SE}");
    assert!(ask_with(&token, "dev1", None, &keys("", "")).is_err());
}

#[test]
fn expired_token_is_refused() {
    let sr = "hub.example.net/devices/dev1";
    let sig = quoted(&hmac(&decoded(KEY), &format!("{sr}\n1000")));
    let token = format!("SharedAccessSignature sr={sr}&sig={sig}&se=1000");
    assert_eq!(ask(&token, "dev1", None), Err(HubError::Unauthorized("token expired".into())));
}
