//! Tests of the identity registry over HTTPS: invalid requests return the correct error, change nothing, and do not
//! affect other clients.

use ironhub::client::percent::encode;

use crate::https::{FAR_FUTURE, Https, ask, head, owner_token, summary};
use crate::support::HubProcess;

/// All valid characters of an id (service-protocols.md 2.4).
const GRAMMAR: &str = "azAZ09-:.+%_#*?!(),=@$'";

#[test]
fn invalid_requests_return_an_error_and_change_nothing() {
    let hub = HubProcess::start(&[]);
    hub.create_device("d1");
    let before = ask(&hub, "GET /devices/d1", "", "");
    let big = format!(r#"{{"x":"{}"}}"#, "y".repeat(64 * 1024));
    for (request, headers, body, expected) in [
        ("PUT /devices/new", "", "{", "400 ArgumentInvalid"),
        ("PUT /devices/new", "", "", "400 ArgumentInvalid"),
        ("PUT /devices/new", "", "[]", "400 ArgumentInvalid"),
        ("PUT /devices/new", "", r#"{"status":1}"#, "400 ArgumentInvalid"),
        ("PUT /devices/new", "", r#"{"deviceId":"other"}"#, "400 ArgumentInvalid"),
        ("PUT /devices/new", "", big.as_str(), "413 MessageTooLarge"),
        ("PUT /devices/d1", "", "{}", "409 DeviceAlreadyExists"),
        ("PUT /devices/d1", "If-Match: \"stale\"\r\n", "{}", "412 PreconditionFailed"),
        ("DELETE /devices/d1", "If-Match: \"stale\"\r\n", "", "412 PreconditionFailed"),
        ("GET /devices/unknown", "", "", "404 DeviceNotFound"),
        ("PUT /devices/unknown", "If-Match: *\r\n", "{}", "404 DeviceNotFound"),
        ("DELETE /devices/unknown", "", "", "404 DeviceNotFound"),
        ("GET /devices/%zz", "", "", "400 ArgumentInvalid"),
        ("GET /devices/%c3%28", "", "", "400 ArgumentInvalid"),
        ("GET /devices/a%20b", "", "", "400 ArgumentInvalid"),
        ("GET /devices?top=x", "", "", "400 ArgumentInvalid"),
        ("GET /nowhere", "", "", "404 GenericNotFound"),
        ("POST /devices/d1", "", "", "405 GenericMethodNotAllowed"),
        ("GET /twins/unknown", "", "", "404 DeviceNotFound"),
        ("PATCH /twins/d1", "", "{", "400 ArgumentInvalid"),
        ("GET /jobs/v2/unknown", "", "", "404 JobNotFound"),
        ("POST /devices/query", "", r#"{"query":"SELECT"}"#, "400 ArgumentInvalid"),
    ] {
        let answer = ask(&hub, request, headers, body);
        assert_eq!(summary(&answer), expected, "{request} {headers}");
        assert!(answer.contains(r#""Message":"ErrorCode:"#), "{answer}");
    }
    assert_eq!(ask(&hub, "GET /devices/d1", "", "").lines().last(), before.lines().last());
    assert_eq!(summary(&ask(&hub, "GET /devices/new", "", "")), "404 DeviceNotFound");
}

#[test]
fn disconnects_slow_clients_without_affecting_others() {
    let hub = HubProcess::start(&[]);
    let token = owner_token(&hub, "localhost", "iothubowner", FAR_FUTURE);
    let starts = [
        String::new(),
        "GET /devi".to_owned(),
        head("GET /devices", "", "X-Slow: "),
        head("PUT /devices/slow", &token, "Content-Length: 10\r\n\r\n{"),
    ];
    let slow = starts.map(|start| {
        let mut client = Https::connect(&hub);
        client.send(start.as_bytes());
        client
    });
    assert_eq!(summary(&ask(&hub, "PUT /devices/quick", "", "{}")), "200");
    let answers = slow.map(|mut client| client.rest());
    assert!(answers[3].starts_with("HTTP/1.1 408"), "{}", answers[3]);
    assert_eq!(summary(&ask(&hub, "GET /devices/slow", "", "")), "404 DeviceNotFound");
}

#[test]
fn ids_with_all_valid_characters_survive_a_crash() {
    let mut hub = HubProcess::start(&[]);
    let ids: Vec<String> =
        GRAMMAR.chars().map(|c| format!("x{c}")).chain([GRAMMAR.to_owned()]).collect();
    for id in &ids {
        let body = serde_json::json!({ "deviceId": id }).to_string();
        let answer = ask(&hub, &format!("PUT /devices/{}", encode(id)), "", &body);
        assert_eq!(summary(&answer), "200", "{id}: {answer}");
    }
    hub.kill();
    hub.launch();
    for id in &ids {
        let answer = ask(&hub, &format!("GET /devices/{}", encode(id)), "", "");
        assert!(answer.contains(&serde_json::json!(id).to_string()), "{id}: {answer}");
    }
    let list = ask(&hub, "GET /devices/?top=1000", "", "");
    let list: serde_json::Value = serde_json::from_str(list.lines().last().unwrap()).unwrap();
    assert_eq!(list.as_array().unwrap().len(), ids.len());
}

#[test]
fn the_admin_listener_returns_health_and_metrics() {
    let hub = HubProcess::start(&[]);
    ask(&hub, "GET /nowhere", "", "");
    let get = |path: &str| hub.admin(path).unwrap();
    assert!(get("/health/live").starts_with("HTTP/1.1 200"));
    assert!(get("/health/ready").contains("ready"));
    let metrics = get("/metrics");
    assert!(
        metrics.contains(r#"ironhub_http_requests_total{operation="none",status="404"} 1"#),
        "{metrics}"
    );
    assert!(get("/cluster").contains("partitions"));
    assert!(get("/").starts_with("HTTP/1.1 404"));
}
