use clap::Parser as _;

use super::*;

const KEY: &str = "aXJvbmh1Yi10ZXN0LXZlY3Rvci1rZXktMDAwMDAwMDE=";

#[derive(clap::Parser)]
struct TestCli {
    #[command(flatten)]
    target: TargetArgs,
}

fn args(line: &[&str]) -> TargetArgs {
    TestCli::try_parse_from([&["test"], line].concat()).unwrap().target
}

fn error(line: &[&str]) -> String {
    match args(line).access.fleet(2) {
        Ok(_) => String::new(),
        Err(error) => error.to_string(),
    }
}

/// A file that is deleted when this value is dropped.
struct TemporaryFile(PathBuf);

impl TemporaryFile {
    fn new(name: &str, text: &str) -> Self {
        let own = format!("ironhub-loadtest-{}-{name}", std::process::id());
        let path = std::env::temp_dir().join(own);
        fs::write(&path, text).unwrap();
        Self(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[test]
fn signs_tokens_with_a_policy_key() {
    let text = format!("HostName=h;SharedAccessKeyName=device;SharedAccessKey={KEY}");
    let line = ["--policy-connection-string", &text, "--first", "7", "--id-prefix", "d-"];
    let fleet = args(&line).access.fleet(2).unwrap();
    let identity = fleet.identity(1, 1_900_000_000);
    assert_eq!(identity.client_id, "d-8");
    let (user_name, password) = identity.login.unwrap();
    assert_eq!(user_name, "h/d-8/?api-version=2021-04-12");
    assert!(password.starts_with("SharedAccessSignature sr=h%2Fdevices%2Fd-8&sig="), "{password}");
    assert!(password.ends_with("&se=1900000000&skn=device"), "{password}");
    let (host, token) = fleet.registry_login(1_900_000_000).unwrap();
    assert_eq!(host, "h");
    assert!(token.starts_with("SharedAccessSignature sr=h&sig="), "{token}");
}

#[test]
fn signs_tokens_with_device_keys() {
    let text = format!(
        "# two devices\nHostName=h;DeviceId=a;SharedAccessKey={KEY}\n\n\
         HostName=h;DeviceId=b;SharedAccessKey={KEY}\n"
    );
    let file = TemporaryFile::new("devices", &text);
    let fleet = args(&["--devices-file", file.path()]).access.fleet(2).unwrap();
    let identity = fleet.identity(1, 1_900_000_000);
    assert_eq!(identity.client_id, "b");
    let (_, password) = identity.login.unwrap();
    assert!(password.ends_with("&se=1900000000"), "{password}");
    assert!(matches!(fleet.registry_login(1), Err(TargetError::CreateWithoutPolicy)));
}

#[test]
fn no_auth_omits_user_name_and_password() {
    let fleet = args(&["--no-auth"]).access.fleet(2).unwrap();
    let expected = Identity { client_id: "load-1".to_owned(), login: None };
    assert_eq!(fleet.identity(1, 1), expected);
}

#[test]
fn reads_policy_and_host_name_from_the_data_directory() {
    let directory =
        std::env::temp_dir().join(format!("ironhub-loadtest-{}-dir", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let line = ["--data-dir", directory.to_str().unwrap()];
    assert!(error(&line).starts_with("cannot read "));
    fs::write(directory.join("hub.env"), "OTHER=1\n").unwrap();
    assert!(error(&line).ends_with(&format!("has no line {HUB_ENV_NAME}=...")));
    let value = format!("HostName=h;SharedAccessKeyName=iothubowner;SharedAccessKey={KEY}");
    fs::write(directory.join("hub.env"), format!("A=1\n{HUB_ENV_NAME}={value}\n")).unwrap();
    assert_eq!(args(&line).access.fleet(1).unwrap().hub_name(), Some("h"));
    fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn reports_missing_and_invalid_credentials() {
    let device = format!("HostName=h;DeviceId=a;SharedAccessKey={KEY}");
    let one = TemporaryFile::new("one", &device);
    let broken = TemporaryFile::new("broken", &format!("{device}\nHostName=h\n"));
    let policy = TemporaryFile::new(
        "policy",
        &format!("HostName=h;SharedAccessKeyName=p;SharedAccessKey={KEY}"),
    );
    for (line, expected) in [
        (vec![], "no credentials: use --policy-connection-string".to_owned()),
        (
            vec!["--policy-connection-string", device.as_str()],
            "--policy-connection-string: SharedAccessKeyName is missing".to_owned(),
        ),
        (
            vec!["--policy-connection-string", "HostName=h"],
            "--policy-connection-string: SharedAccessKey is missing".to_owned(),
        ),
        (
            vec!["--devices-file", one.path()],
            format!("{} contains 1 devices, but 2 are required", one.path()),
        ),
        (
            vec!["--devices-file", broken.path()],
            format!("{} line 2: SharedAccessKey is missing", broken.path()),
        ),
        (
            vec!["--devices-file", policy.path()],
            format!("{} line 1: DeviceId is missing", policy.path()),
        ),
    ] {
        let found = error(&line);
        assert!(found.starts_with(&expected), "{line:?}: {found}");
    }
}

#[test]
fn uses_the_default_port_of_the_transport() {
    let check = |line: &[&str], expected: &[&str]| {
        let args = args(&[&["--no-auth"], line].concat());
        let address = |host| resolve(host, args.port()).unwrap().to_string();
        let found: Vec<String> = args.access.host.iter().map(|host| address(host)).collect();
        assert_eq!(found, expected, "{line:?}");
    };
    check(&[], &["127.0.0.1:1883"]);
    check(&["--tls"], &["127.0.0.1:8883"]);
    check(&["--ws"], &["127.0.0.1:443"]);
    check(&["--host", "127.0.0.2:99,127.0.0.3", "--port", "7"], &["127.0.0.2:99", "127.0.0.3:7"]);
}

#[test]
fn tls_requires_ca_certificates() {
    let args = args(&["--no-auth", "--tls"]);
    let fleet = args.access.fleet(1).unwrap();
    assert!(matches!(args.target(&fleet), Err(TargetError::NoCa)));
    let empty = TemporaryFile::new("empty.pem", "nothing here\n");
    let args = self::args(&["--no-auth", "--tls", "--ca", empty.path()]);
    assert!(matches!(args.target(&fleet), Err(TargetError::Tls(TlsError::Empty(_)))));
}
