use super::*;

fn parse(text: &str) -> anyhow::Result<Plan> {
    toml::from_str::<ScenarioFile>(text)?.plan()
}

#[test]
fn errors_name_the_key_and_the_valid_values() {
    for (keys, expected) in [
        ("protocol = 'mqtt'", "the key `scenario` is missing"),
        ("scenario = 'twins'", "unknown variant `twins`, expected one of `telemetry`"),
        ("scenario = 'telemetry', rates = 5", "unknown field `rates`"),
        ("scenario = 'methods', protocol = 'https'", "protocol must be one of mqtt, mqtt-ws"),
        ("scenario = 'c2d', settle = 'reject'", "MQTT can only complete"),
        ("scenario = 'c2d', size = 15", "size must be at least 16"),
        ("scenario = 'c2d', rate = 1, every = 1", "either rate or every"),
        ("scenario = 'c2d', rate = nan", "rate must be"),
        ("scenario = 'c2d', start = 10", "start must be less than 10"),
        ("scenario = 'c2d', protocol = 'mqtt-tcp', auth = 'x509'", "x509 requires TLS"),
        ("scenario = 'telemetry', protocol = 'amqp', qos = 0", "require telemetry over MQTT"),
        ("scenario = 'telemetry', qos = 2", "qos must be 0 or 1"),
        ("scenario = 'telemetry', connect_rate = 0", "connect_rate must be"),
        ("scenario = 'reconnect', protocol = 'gateway'", "protocol must be one of"),
        ("scenario = 'c2d', multiplex = 2", "requires the protocol amqp"),
        ("scenario = 'c2d', ramp = [{at = 11, rate = 1}]", "must ascend from 0 to at most 10"),
        ("scenario = 'c2d', rate = 1, target = 'x'", "no load is named"),
        ("scenario = 'telemetry', body = '[1]'", "must be a JSON object"),
        ("scenario = 'telemetry', properties = {a = '${9..1}'}", "is not a placeholder"),
        ("scenario = 'consumers', count = 5", "remove count"),
        ("scenario = 'consumers', rate = 5", "consumers read all events"),
        ("scenario = 'c2d'}, {scenario = 'c2d'", "two loads are named \"c2d mqtt\""),
    ] {
        let error = format!("{:#}", parse(&format!("load = [{{{keys}}}]")).unwrap_err());
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn options_change_all_loads_except_consumers() {
    let text = "load = [{scenario = 'c2d', every = 2}, {scenario = 'consumers'}, {scenario = 'telemetry'}]";
    let mut file: ScenarioFile = toml::from_str(text).unwrap();
    file.set(&toml::from_str("rate = 50\ndevices = 7").unwrap());
    let plan = file.plan().unwrap();
    let found: Vec<_> = plan.loads.iter().map(|load| (load.devices, load.rate)).collect();
    assert_eq!(found, [(7, Some(50.0)), (1, None), (7, Some(50.0))]);
    assert_eq!([0, 2, 3].map(|load| plan.first_device(load)), [0, 7, 14]);
}

#[test]
fn the_example_files_are_valid() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios")).unwrap();
    for file in files {
        let path = file.unwrap().path();
        let result = parse(&std::fs::read_to_string(&path).unwrap());
        assert!(result.is_ok(), "{}: {result:?}", path.display());
    }
}
