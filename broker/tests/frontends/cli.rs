//! Tests of the command line with a running hub: output and exit codes.

use serde_json::Value;

use crate::support::HubProcess;

/// Runs a command, checks its exit code, and returns standard output and standard error.
fn run(hub: &HubProcess, command: &str, code: i32) -> (String, String) {
    hub.run(&Vec::from_iter(command.split_whitespace()), code)
}

#[test]
fn creates_shows_lists_and_deletes_devices() {
    let hub = HubProcess::start(&[]);
    let (out, err) = run(&hub, "device create dev1", 0);
    let key = out.trim_end().strip_prefix("HostName=127.0.0.1;DeviceId=dev1;SharedAccessKey=");
    let key = key.unwrap_or_else(|| panic!("{out}"));
    // No messages for people if the output is not a terminal.
    assert_eq!(err, "");

    let (out, _) = run(&hub, "device show dev1 --json", 0);
    let device: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(device["authentication"]["symmetricKey"]["primaryKey"], key);
    assert_eq!(device["status"], "enabled");
    let (out, _) = run(&hub, "device show dev1", 0);
    assert!(out.contains("dev1") && out.contains("enabled"), "{out}");

    let (out, _) =
        run(&hub, "device create dev2 --disabled --json --primary-key MDEyMzQ1Njc4OWFiY2RlZg==", 0);
    let device: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(device["status"], "disabled");
    assert_eq!(device["authentication"]["symmetricKey"]["primaryKey"], "MDEyMzQ1Njc4OWFiY2RlZg==");

    let (out, _) = run(&hub, "device list", 0);
    assert_eq!(out, "dev1\tenabled\tDisconnected\tnever\ndev2\tdisabled\tDisconnected\tnever\n");
    let (out, _) = run(&hub, "device list --top 1 --json", 0);
    let list: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(list.as_array().unwrap().len(), 1);

    let (_, err) = run(&hub, "device delete dev1", 0);
    assert!(err.contains("deleted dev1"), "{err}");
    let (_, err) = run(&hub, "device delete dev1", 0);
    assert!(err.contains("nothing to delete"), "{err}");
}

#[test]
fn shows_errors_of_the_hub_and_exits_with_1() {
    let hub = HubProcess::start(&[]);
    hub.create_device("dev1");
    for (command, part) in [
        ("device create dev1", "already exists"),
        ("device create a/b", "character"),
        ("device create dev2 --primary-key short", "key"),
        ("device show nobody", "not found"),
    ] {
        let (out, err) = run(&hub, command, 1);
        assert_eq!(out, "");
        assert!(err.starts_with("error: ") && err.contains(part), "{command}: {err}");
    }
}

#[test]
fn invalid_arguments_exit_with_2_and_a_hint() {
    let hub = HubProcess::start(&[]);
    for (command, part) in [
        ("device", "Usage"),
        ("device create", "Usage"),
        ("device list --top 0", "not in 1.."),
        ("device list --data-dir /nowhere", "ironhub serve"),
        ("device list --connection-string nonsense", "Name=value"),
        (
            "device list --connection-string HostName=h;DeviceId=d;SharedAccessKey=a2s=",
            "of a device",
        ),
    ] {
        let (_, err) = run(&hub, command, 2);
        assert!(err.contains(part), "{command}: {err}");
    }
}

#[test]
fn explains_certificate_and_connection_errors() {
    let hub = HubProcess::start(&[]);
    let port = |name: &str| hub.address(name).port();
    let string = |host: &str, port: u16| {
        format!(
            "HostName={host}:{port};SharedAccessKeyName=iothubowner;SharedAccessKey=a2tra2tra2tra2tra2s="
        )
    };
    let ca = hub.dir().join("ca.pem").display().to_string();
    // An unknown CA, so that the certificate store of the machine does not matter.
    let stranger = rcgen::generate_simple_self_signed(["elsewhere".to_owned()]).unwrap();
    let other_ca = hub.dir().join("other-ca.pem");
    std::fs::write(&other_ca, stranger.cert.pem()).unwrap();
    let other_ca = other_ca.display().to_string();
    let list = |string: String, ca: &str| {
        let arguments = [
            "device",
            "list",
            "--data-dir",
            "/nowhere",
            "--ca-file",
            ca,
            "--connection-string",
            &string,
        ];
        hub.run(&arguments, 1).1
    };
    let wrong_key = list(string("localhost", port("https")), &ca);
    assert!(wrong_key.contains("IotHubUnauthorized"), "{wrong_key}");
    let unknown_ca = list(string("localhost", port("https")), &other_ca);
    assert!(unknown_ca.contains("--ca-file"), "{unknown_ca}");
    let no_tls = list(string("localhost", port("admin")), &ca);
    assert!(no_tls.contains("TLS"), "{no_tls}");
    let nobody = list(string("localhost", 1), &ca);
    assert!(nobody.contains("ironhub serve"), "{nobody}");
}
