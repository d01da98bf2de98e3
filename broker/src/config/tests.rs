use ironhub_domain::hub_settings::{HubSettings, NoticeSettings, SETTINGS, value_text};
use serde_json::json;

use super::*;

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    serve: ServeArgs,
}

fn args(list: &[&str]) -> ServeArgs {
    use clap::Parser;
    Cli::try_parse_from(std::iter::once("x").chain(list.iter().copied()))
        .expect("flags parse")
        .serve
}

/// The settings of a hub that is created with these flags.
fn new_hub(flags: &[&str]) -> HubSettings {
    Config::load(args(flags)).unwrap().hub.new_hub().unwrap()
}

/// Writes a configuration file and passes its path to `test`.
fn with_file(text: &str, test: impl FnOnce(&str)) {
    let name = format!("ironhub-{}-{:?}", std::process::id(), std::thread::current().id());
    let path = std::env::temp_dir().join(name);
    std::fs::write(&path, text).unwrap();
    test(path.to_str().unwrap());
    std::fs::remove_file(path).unwrap();
}

#[test]
fn defaults_match_the_documentation() {
    let config = Config::load(args(&[])).unwrap();
    assert_eq!(config.data_dir, PathBuf::from("./data"));
    assert_eq!(config.listeners.mqtts, ListenAddr::At("0.0.0.0:8883".parse().unwrap()));
    assert_eq!(config.listeners.mqtt, ListenAddr::At("127.0.0.1:1883".parse().unwrap()));
    // Without an option, a node has no opinion about the settings of an existing hub.
    assert_eq!(config.hub.settings, json!({}));
    assert_eq!(config.hub.new_hub().unwrap(), HubSettings::default());
}

#[test]
fn new_hub_has_more_partitions_if_other_nodes_can_join() {
    for (flags, expected) in [
        (&[][..], 4),
        (&["--advertise", "a"][..], 32),
        (&["--advertise", "a", "--hub-partitions", "4"][..], 4),
        (&["--hub-partitions", "32"][..], 32),
    ] {
        assert_eq!(new_hub(flags).partitions, expected, "{flags:?}");
    }
}

#[test]
fn flags_override_the_file_and_off_disables_a_listener() {
    let file = "hostname = \"a.example\"\n[listen]\nmqtt = \"off\"\nhttps = \"127.0.0.1:1\"\n\
                [hub]\npartitions = 7\n[events]\nretention_hours = 3\nconsumer_groups = [\"a\"]\n";
    with_file(file, |path| {
        let flags = ["--config", path, "--https-listen", "127.0.0.1:2", "--hub-partitions", "8"];
        let config = Config::load(args(&flags)).unwrap();
        assert_eq!(config.listeners.mqtt, ListenAddr::Off);
        assert_eq!(config.listeners.https, ListenAddr::At("127.0.0.1:2".parse().unwrap()));
        let options =
            json!({"hostname": "a.example", "hub.partitions": 8, "events.retention_hours": 3});
        assert_eq!(config.hub.settings, options);
        assert_eq!(config.hub.consumer_groups, ["a"]);
    });
}

#[test]
fn every_setting_of_the_hub_is_a_flag_and_a_key_of_the_file() {
    let default = HubSettings::default();
    for setting in SETTINGS {
        let value = match setting.key {
            "hostname" => json!("a.example"),
            "cluster.move_bytes_per_second" => json!(2_000_000),
            "kafka.headers" => json!("text"),
            "limits.profile" => json!("classic"),
            "mqtt.max_packet_bytes" | "topics.max_online_messages" => json!(2048),
            "topics.max_queued_bytes" => json!(8_000_000),
            "provisioning.id_scope" => json!("0ne00AB12CD"),
            "query.indexed_tags" => json!(["floor", "place.building"]),
            "upload.device_quota_bytes" | "events.retention_bytes" => json!(1_000_000),
            key => match setting.read(&default) {
                serde_json::Value::String(_) => json!("https://id.example.net"),
                serde_json::Value::Array(_) => json!(["staff", "support"]),
                serde_json::Value::Bool(flag) => json!(!flag),
                _ if key.ends_with("seconds") => json!(61),
                _ => json!(7),
            },
        };
        let expected = default.with_overrides(&json!({ setting.key: value })).unwrap();
        assert_ne!(expected, default, "{}", setting.key);
        let flag = format!("--{}", setting.key.replace(['.', '_'], "-"));
        assert_eq!(new_hub(&[&flag, &value_text(&value)]), expected, "{flag}");
        // JSON values of these types are also valid in TOML.
        with_file(&format!("{} = {value}\n", setting.key), |path| {
            assert_eq!(new_hub(&["--config", path]), expected, "{}", setting.key);
        });
    }
}

#[test]
fn every_flag_is_documented() {
    use clap::CommandFactory;
    let documentation = include_str!("../../../docs/reference/settings.md");
    for flag in Cli::command().get_arguments().filter_map(|argument| argument.get_long()) {
        let is_documented = documentation.contains(&format!("`--{flag}"));
        assert!(is_documented, "--{flag} is missing in docs/reference/settings.md");
    }
}

#[test]
fn fault_injection_is_off_by_default() {
    let check = |flags: &[&str], expected| {
        assert_eq!(new_hub(flags).fault_injection, expected, "{flags:?}");
    };
    check(&[], false);
    check(&["--fault-injection"], true);
    check(&["--fault-injection", "--workers", "1"], true);
    check(&["--fault-injection", "false"], false);
    with_file("fault_injection = true\n", |file| {
        check(&["--config", file], true);
        check(&["--config", file, "--fault-injection", "false"], false);
    });
}

#[test]
fn notification_settings_default_to_those_of_azure_iot_hub() {
    let notices = |ttl_seconds, lock_seconds, deliveries_max| NoticeSettings {
        ttl_seconds,
        lock_seconds,
        deliveries_max,
    };
    let hub = new_hub(&[]);
    assert_eq!(hub.feedback, notices(3600, 60, 10));
    assert_eq!(hub.file_notifications, notices(3600, 60, 100));
}

#[test]
fn errors_start_with_the_key() {
    for (flags, key) in [
        (&["--hub-partitions", "0"][..], "hub.partitions"),
        (&["--hub-partitions", "1025"][..], "hub.partitions"),
        (&["--mqtt-listen", "nonsense"][..], "listen.mqtt"),
        (&["--tls-cert", "a"][..], "tls.key"),
        (&["--hostname", "a..b"][..], "hostname"),
        (&["--join", "h"][..], "cluster.join"),
        (&["--join", "h:7400"][..], "cluster.advertise"),
        (&["--node-id", "0"][..], "cluster.node_id"),
        (&["--advertise", "a b"][..], "cluster.advertise"),
        (&["--advertise", "a", "--cluster-listen", "off"][..], "listen.cluster"),
        (&["--events-retention-hours", "0"][..], "events.retention_hours"),
        (&["--c2d-default-ttl-seconds", "59"][..], "c2d.default_ttl_seconds"),
        (&["--c2d-default-ttl-seconds", "172801"][..], "c2d.default_ttl_seconds"),
        (&["--c2d-max-delivery-count", "0"][..], "c2d.max_delivery_count"),
        (&["--c2d-max-delivery-count", "101"][..], "c2d.max_delivery_count"),
        (&["--feedback-ttl-seconds", "59"][..], "feedback.ttl_seconds"),
        (&["--feedback-ttl-seconds", "172801"][..], "feedback.ttl_seconds"),
        (&["--feedback-lock-seconds", "4"][..], "feedback.lock_seconds"),
        (&["--feedback-lock-seconds", "301"][..], "feedback.lock_seconds"),
        (&["--feedback-max-delivery-count", "0"][..], "feedback.max_delivery_count"),
        (&["--feedback-max-delivery-count", "101"][..], "feedback.max_delivery_count"),
        (&["--file-notifications-ttl-seconds", "59"][..], "file_notifications.ttl_seconds"),
        (&["--file-notifications-lock-seconds", "301"][..], "file_notifications.lock_seconds"),
        (
            &["--file-notifications-max-delivery-count", "101"][..],
            "file_notifications.max_delivery_count",
        ),
        (&["--limits-profile", "tiny"][..], "limits.profile"),
        (&["--events-consumer-groups", "a b"][..], "events.consumer_groups"),
        (&["--query-indexed-tags", "floor,a..b"][..], "query.indexed_tags"),
        (&["--outbound-allow", "127.0.0.1,localhost"][..], "outbound.allow"),
        (&["--proxy-protocol", "10.0.0.0/8,balancer"][..], "listen.proxy_protocol"),
    ] {
        let error = Config::load(args(flags)).expect_err(key).to_string();
        assert!(error.starts_with(key), "{flags:?}: {error}");
    }
}
