//! Errors in documents.

use proptest::prelude::*;

use super::*;
use crate::limits::ROUTING_JSON_BYTES_MAX;

#[track_caller]
fn check(document: Value, expected: &str) {
    let outcome = Routing::from_json(&document)
        .and_then(|routing| RoutingTable::compile(&routing, "hub1").map(|_| ()));
    assert_eq!(outcome, Err(HubError::InvalidArgument(expected.to_owned())), "{document}");
}

/// The object with these members added or replaced.
fn with_members(mut object: Value, members: Value) -> Value {
    object.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    object
}

/// A document with a route that is valid except for these members.
fn with_route(members: Value) -> Value {
    let valid = route("r", "DeviceMessages", "true", &["events"]);
    json!({ "routes": [with_members(valid, members)] })
}

fn with_endpoint(list: &str, endpoint: Value) -> Value {
    json!({ "endpoints": { list: [endpoint] } })
}

fn webhook(members: Value) -> Value {
    let valid = json!({"name": "h", "url": "https://x/", "secret": "0123456789abcdef"});
    with_endpoint("webhooks", with_members(valid, members))
}

fn storage(members: Value) -> Value {
    let valid = json!({"name": "s", "containerName": "abc"});
    with_endpoint("storageContainers", with_members(valid, members))
}

#[test]
fn invalid_documents() {
    check(json!([]), "the routing document must be an object");
    check(json!({"routes": {}}), "the routing document: routes must be an array");
    check(json!({"routes": [1]}), "a route must be an object");
    check(json!({"endpoints": 1}), "endpoints must be an object");
    check(json!({"endpoints": [{"name": "x"}]}), "an endpoint: type is required");
    check(
        json!({"endpoints": [{"name": "x", "type": "queue"}]}),
        "an endpoint: type must be one of: eventHub, storageContainer, webhook, postgresTable",
    );
    check(
        json!({"endpoints": {"serviceBusQueues": [{}]}}),
        "endpoints: serviceBusQueues are not supported",
    );
    let parse = |body: &[u8]| Routing::parse(body).map(|_| ()).unwrap_err().to_string();
    assert!(parse(b"{").starts_with("invalid argument: the body must be valid JSON: "));
    let big = " ".repeat(ROUTING_JSON_BYTES_MAX + 1);
    assert_eq!(parse(big.as_bytes()), "message too large: 524289 bytes, the maximum is 524288");
}

#[test]
fn routes() {
    let check = |members: Value, expected: &str| check(with_route(members), expected);
    check(json!({"name": null}), "a route: name is required");
    check(json!({"name": 1}), "a route: name must be a string");
    check(json!({"source": null}), "route \"r\": source is required");
    check(
        json!({"source": "Invalid"}),
        "route \"r\": source must be one of: DeviceMessages, TwinChangeEvents, DeviceLifecycleEvents, DeviceConnectionStateEvents, DeviceJobLifecycleEvents, MqttBrokerMessages",
    );
    check(json!({"isEnabled": null}), "route \"r\": isEnabled is required");
    check(json!({"isEnabled": "yes"}), "route \"r\": isEnabled must be true or false");
    check(json!({"endpointNames": "events"}), "route \"r\": endpointNames must be an array");
    check(json!({"endpointNames": [1]}), "route \"r\": endpointNames must contain only strings");
    check(json!({"endpointNames": []}), "route \"r\": endpointNames must not be empty");
    check(json!({"endpointNames": ["none"]}), "route \"r\": endpoint \"none\" not found");
    check(
        json!({"endpointNames": vec!["events"; 12]}),
        "route \"r\": too many endpointNames: 12, the maximum is 11",
    );
    for name in ["", "a b"] {
        let why = "the name must have 1 to 64 letters, digits, '-', '.' and '_'";
        check(json!({"name": name}), &format!("route {name:?}: {why}"));
    }
    check(
        json!({"condition": "level = "}),
        "route \"r\": condition: at character 9: expected an expression, found end of text",
    );
    check(
        json!({"condition": "level = 1", "isEnabled": false, "name": "$x"}),
        "route \"$x\": the name must have 1 to 64 letters, digits, '-', '.' and '_'",
    );
    check(
        json!({"condition": "(", "isEnabled": false}),
        "route \"r\": condition: at character 2: expected an expression, found end of text",
    );
}

#[test]
fn invalid_numbers_and_names() {
    let routes = |n: usize| {
        (0..n)
            .map(|i| route(&format!("r{i}"), "DeviceMessages", "", &["events"]))
            .collect::<Value>()
    };
    table(json!({"routes": routes(100)}));
    check(json!({"routes": routes(101)}), "too many routes: 101, the maximum is 100");
    let twice = json!([
        route("r", "DeviceMessages", "", &["events"]),
        route("R", "TwinChangeEvents", "", &["events"])
    ]);
    check(json!({"routes": twice}), "route \"R\": duplicate name");

    let logs = |n: usize| (0..n).map(|i| json!({"name": format!("e{i}")})).collect::<Value>();
    table(json!({"endpoints": {"eventHubs": logs(10)}}));
    check(
        json!({"endpoints": {"eventHubs": logs(11)}}),
        "too many endpoints: 11, the maximum is 10",
    );
    for name in ["Events", "fileNotifications", "$default"] {
        let why = match name {
            "$default" => "the name must have 1 to 64 letters, digits, '-', '.' and '_'",
            _ => "the name is reserved",
        };
        check(
            with_endpoint("eventHubs", json!({"name": name})),
            &format!("endpoint {name:?}: {why}"),
        );
    }
    let twice = json!({"eventHubs": [{"name": "a"}], "webhooks": [{"name": "A", "url": "http://x", "secret": "0123456789abcdef"}]});
    check(json!({"endpoints": twice}), "endpoint \"A\": duplicate name");

    let enrichment =
        |key: &str, value: &str| json!({"key": key, "value": value, "endpointNames": ["events"]});
    let many = |n: usize| (0..n).map(|i| enrichment(&format!("k{i}"), "v")).collect::<Value>();
    table(json!({"enrichments": many(10)}));
    check(json!({"enrichments": many(11)}), "too many enrichments: 11, the maximum is 10");
    for (enrichments, expected) in [
        (
            json!([enrichment("a b", "v")]),
            "enrichment \"a b\": the key must contain only letters, digits, '-', '_' and '.'",
        ),
        (
            json!([enrichment("", "v")]),
            "enrichment \"\": the key must contain only letters, digits, '-', '_' and '.'",
        ),
        (
            json!([enrichment(&"k".repeat(129), "v")]),
            &format!(
                "enrichment {:?}: too many characters in the key: 129, the maximum is 128",
                "k".repeat(129)
            ),
        ),
        (
            json!([enrichment("k", &"v".repeat(1025))]),
            "enrichment \"k\": too many characters in the value: 1025, the maximum is 1024",
        ),
        (
            json!([enrichment("k", "v"), enrichment("K", "w")]),
            "enrichment \"K\": duplicate key for an endpoint",
        ),
        (json!([{"key": "k", "value": "v"}]), "enrichment \"k\": endpointNames must not be empty"),
        (json!([{"key": "k", "endpointNames": ["events"]}]), "enrichment \"k\": value is required"),
        (
            json!([{"key": "k", "value": "v", "endpointNames": ["none"]}]),
            "enrichment \"k\": endpoint \"none\" not found",
        ),
        (
            json!([enrichment("k", "$twin.deviceId")]),
            "enrichment \"k\": the path must start with $twin.tags, $twin.properties.desired or $twin.properties.reported",
        ),
        (
            json!([enrichment("k", "$twin.tags.a = 1")]),
            "enrichment \"k\": value \"$twin.tags.a = 1\" must be a path",
        ),
        (
            json!([enrichment("k", "$twin.tags.a;")]),
            "enrichment \"k\": value: at character 13: unexpected character ';'",
        ),
    ] {
        check(json!({"enrichments": enrichments}), expected);
    }
}

#[test]
fn the_fallback_route() {
    for (fallback, expected) in [
        (json!(1), "fallbackRoute must be an object"),
        (json!({}), "fallbackRoute: isEnabled is required"),
        (
            json!({"isEnabled": true, "source": "TwinChangeEvents"}),
            "fallbackRoute: source must be DeviceMessages",
        ),
        (json!({"isEnabled": true, "condition": "a = 1"}), "fallbackRoute: condition must be true"),
        (
            json!({"isEnabled": true, "endpointNames": ["x"]}),
            "fallbackRoute: endpointNames must be events",
        ),
    ] {
        check(json!({"fallbackRoute": fallback}), expected);
    }
}

#[test]
fn endpoints() {
    check(
        with_endpoint("eventHubs", json!({"name": "l", "connectionString": "Endpoint=sb://x"})),
        "endpoint \"l\": connectionString is not supported, because event logs are stored in this hub",
    );
    check(with_endpoint("eventHubs", json!({})), "an endpoint: name is required");
    for (members, why) in [
        (json!({"url": null}), ": url is required"),
        (json!({"url": "ftp://x"}), ": url must be an HTTP or HTTPS URL"),
        (json!({"url": "https://"}), ": url must be an HTTP or HTTPS URL"),
        (json!({"url": "https:///path"}), ": url must be an HTTP or HTTPS URL"),
        (json!({"url": "https://user@x/"}), ": url must be an HTTP or HTTPS URL"),
        (json!({"url": "https://x/\u{e9}"}), ": url must be an HTTP or HTTPS URL"),
        (json!({"url": "https://x/\r\nHost: y"}), ": url must be an HTTP or HTTPS URL"),
        (
            json!({"url": format!("https://{}", "x".repeat(2048))}),
            ": too many bytes in url: 2056, the maximum is 2048",
        ),
        (json!({"secret": null}), ": secret is required"),
        (json!({"secret": "short"}), ": length of secret is 5, but must be from 16 to 256"),
        (json!({"timeoutInSeconds": 0}), ": timeoutInSeconds is 0, but must be from 1 to 120"),
        (
            json!({"timeoutInSeconds": "5"}),
            ": timeoutInSeconds must be an integer that is not negative",
        ),
        (json!({"maxDeliveryCount": 101}), ": maxDeliveryCount is 101, but must be from 1 to 100"),
        (
            json!({"retryDelayInSeconds": 3601}),
            ": retryDelayInSeconds is 3601, but must be from 1 to 3600",
        ),
        (
            json!({"retryDelayInSeconds": 10, "maxRetryDelayInSeconds": 9}),
            ": maxRetryDelayInSeconds is 9, but must be from 10 to 3600",
        ),
        (
            json!({"deadLetterEndpointName": "none"}),
            ": deadLetterEndpointName: endpoint \"none\" not found",
        ),
        (
            json!({"deadLetterEndpointName": "h"}),
            ": deadLetterEndpointName \"h\" must not be a webhook",
        ),
    ] {
        check(webhook(members), &format!("endpoint \"h\"{why}"));
    }
    for (members, why) in [
        (json!({"containerName": null}), ": containerName is required"),
        (
            json!({"containerUri": "https://x/c"}),
            ": containerUri cannot be combined with containerName",
        ),
        (
            json!({"containerName": null, "containerUri": "x"}),
            ": containerUri must be an HTTP or HTTPS URL",
        ),
        (
            json!({"containerName": "Ab_c"}),
            ": containerName \"Ab_c\" must have 3 to 63 lower-case letters, digits and single hyphens between them",
        ),
        (
            json!({"connectionString": "x"}),
            ": connectionString is not supported; use containerUri with a SAS",
        ),
        (
            json!({"batchFrequencyInSeconds": 721}),
            ": batchFrequencyInSeconds is 721, but must be from 1 to 720",
        ),
        (
            json!({"maxChunkSizeInBytes": 1}),
            ": maxChunkSizeInBytes is 1, but must be from 65536 to 524288000",
        ),
        (json!({"encoding": "AvroDeflate"}), ": encoding must be Avro or JSON"),
    ] {
        check(storage(members), &format!("endpoint \"s\"{why}"));
    }
    check(
        storage(json!({"fileNameFormat": "x"})),
        "fileNameFormat: must contain {iothub} exactly once",
    );
}

proptest! {
    #[test]
    fn documents_do_not_panic(
        name in any::<String>(), condition in any::<String>(), url in any::<String>(), value in any::<String>(),
    ) {
        let document = json!({
            "routes": [route(&name, "DeviceMessages", &condition, &[name.as_str()]), route("r", "DeviceMessages", &condition, &["events"])],
            "endpoints": {"eventHubs": [{"name": name}], "webhooks": [{"name": "h", "url": url, "secret": value}],
                          "storageContainers": [{"name": "s", "containerUri": url, "fileNameFormat": value}]},
            "enrichments": [{"key": name, "value": value, "endpointNames": ["events"]}],
        });
        if let Ok(routing) = Routing::from_json(&document) {
            let _ = RoutingTable::compile(&routing, "hub1");
            let written = Routing::from_json(&routing.to_json());
            prop_assert!(written.is_ok());
        }
    }
}
