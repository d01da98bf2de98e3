//! Calls every operation of the REST API without a valid token and with the token of each standard policy.

use std::collections::BTreeMap;

use ironhub::client::ServiceConnectionString;
use ironhub::client::sas::{KeyForm, token};

use crate::https::{FAR_FUTURE, Https, ask, head, summary};
use crate::support::HubProcess;

/// The senders that may call an operation, and the operations. This table is written by hand, and does not use that of the
/// hub. Add each new operation here.
const PERMITTED: &[(&str, &str)] = &[
    (
        "none garbage iothubowner service device registryRead registryReadWrite key",
        "GET /$iothub/websocket
         GET /$servicebus/websocket
         GET /openapi.json",
    ),
    (
        "iothubowner",
        "GET/POST /backups
         DELETE /backups/{}
         GET /backups/{}/parts/{}
         POST /backups/{}/stored
         GET /certificates
         DELETE/GET/PUT /certificates/{}
         GET /cluster
         POST /cluster/files/{}/verify
         POST /cluster/nodes/{}/drain
         POST /cluster/nodes/{}/undrain
         POST /cluster/nodes/{}/remove
         POST /cluster/nodes/{}/keep
         POST /cluster/resize/{}
         POST /cluster/double/{}
         POST /cluster/finalize
         POST /cluster/moves/pause
         POST /cluster/moves/resume
         POST /cluster/connections/rebalance
         POST /cluster/partitions/{}/transfer/{}
         POST /cluster/partitions/{}/verify
         DELETE/PUT /consumerGroups/{}
         POST /eventLogs/{}/consumerGroups/{}/forget
         PUT /jobs/registry/{}
         GET /keys
         GET /keys/hub-ca/devices
         POST /keys/lock-out
         POST /keys/{}/{}
         DELETE/GET/PUT /logLevel
         POST /losses/{}/dismiss
         GET /policies
         DELETE/GET/PUT /policies/{}
         POST /policies/{}/regenerate
         GET /provisioning/linkedHubs
         DELETE/PUT /provisioning/linkedHubs/{}
         GET/PUT /routing
         DELETE/GET/PATCH/PUT /routing/endpoints/{}
         GET /routing/endpoints/{}/deadLetters
         POST /routing/endpoints/{}/discard
         POST /routing/endpoints/{}/pause
         POST /routing/endpoints/{}/redeliver
         POST /routing/endpoints/{}/resume
         POST /routing/endpoints/{}/retry
         POST /routing/endpoints/{}/test
         GET /routing/endpoints/{}/health
         DELETE/GET/PUT /routing/enrichments/{}
         DELETE/GET/PUT /routing/routes/{}
         POST /routing/explain
         POST /routing/testall
         POST /routing/testnew
         GET/PATCH /settings
         GET /storage/containers
         GET /storage/containers/{}
         POST /storage/key/regenerate
         DELETE/PATCH/PUT /accounts/{}
         PUT /topics/rules
         POST /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/IotHubKeys/{}/listkeys
         DELETE/PUT /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/eventHubEndpoints/{}/ConsumerGroups/{}
         POST /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/listkeys
         POST /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/routing/routes/$testall
         POST /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/routing/routes/$testnew",
    ),
    (
        "iothubowner registryRead registryReadWrite",
        "GET /configurations
         POST /configurations/testQueries
         GET /configurations/{}
         GET /connections
         GET /deviceLog
         GET /devices
         GET /devices/{}
         GET /devices/{}/connections
         GET /devices/{}/log
         GET /enrollmentGroups/{}
         POST /enrollmentGroups/query
         GET /enrollments/{}
         POST /enrollments/query
         GET /provisioning
         GET /provisioning/authority
         GET /provisioning/log
         POST /registrations/query
         GET /registrations/{}
         POST /registrations/{}/query
         GET /changes
         GET /losses
         GET /eventLogs
         GET /kafkaGroups
         GET /kafkaGroups/{}
         GET /accounts
         GET /accounts/{}
         GET /topics
         GET /topics/check
         GET /topics/rules
         GET /topics/session
         GET /topics/sessions
         GET /rollouts
         GET /rollouts/{}
         GET /statistics/devices
         GET /statistics/senders
         GET /statistics/troubles
         GET /status
         GET /status/history",
    ),
    (
        "iothubowner registryReadWrite",
        "DELETE/PUT /configurations/{}
         DELETE/PUT /rollouts/{}
         POST /rollouts/{}/advance
         POST /rollouts/{}/pause
         POST /rollouts/{}/resume
         POST /rollouts/{}/rollback
         POST /devices
         POST /devices/keys/regenerate
         DELETE/PUT /devices/{}
         POST /devices/{}/applyConfigurationContent
         POST /devices/{}/disable
         POST /devices/{}/disconnect
         POST /devices/{}/enable
         POST /devices/{}/modules/{}/disconnect
         POST /enrollmentGroups
         DELETE/PUT /enrollmentGroups/{}
         POST /enrollmentGroups/{}/attestationmechanism
         POST /enrollments
         DELETE/PUT /enrollments/{}
         POST /enrollments/{}/attestationmechanism
         DELETE /registrations/{}
         POST /registrations/{}/revoke
         GET /jobs
         POST /jobs/create
         DELETE/GET /jobs/{}",
    ),
    (
        "iothubowner service",
        "GET /consumerGroups
         GET /consumerGroups/{}
         DELETE /kafkaGroups/{}
         POST /kafkaGroups/{}/reset
         GET /topics/messages
         DELETE/GET /topics/retained
         DELETE /topics/session
         POST /devices/query
         GET /devices/{}/activity
         DELETE/GET /devices/{}/commands
         GET /devices/{}/series
         GET /devices/{}/traces/{}
         GET /messages
         POST /devices/{}/messages/deviceBound
         DELETE /devices/{}/modules/{}/commands
         POST /devices/{}/modules/{}/messages/deviceBound
         GET/PATCH /digitaltwins/{}
         POST /digitaltwins/{}/commands/{}
         POST /digitaltwins/{}/components/{}/commands/{}
         GET /jobs/v2/query
         GET/PUT /jobs/v2/{}
         POST /jobs/v2/{}/cancel
         GET /messages/serviceBound/feedback
         DELETE /messages/serviceBound/feedback/{}
         POST /messages/serviceBound/feedback/{}/abandon
         GET /statistics/service
         GET /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/eventHubEndpoints/{}/ConsumerGroups
         GET /subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/eventHubEndpoints/{}/ConsumerGroups/{}
         GET/PATCH/PUT /twins/{}
         POST /twins/{}/methods
         GET /twins/{}/rollouts
         GET /twins/{}/modules/{}/rollouts
         GET/PATCH/PUT /twins/{}/modules/{}
         POST /twins/{}/modules/{}/methods",
    ),
    (
        "iothubowner device key",
        "POST /devices/{}/files
         GET /devices/{}/files/{}
         POST /devices/{}/files/notifications
         POST /devices/{}/files/notifications/{}
         GET /devices/{}/messages/deviceBound
         DELETE /devices/{}/messages/deviceBound/{}
         POST /devices/{}/messages/deviceBound/{}/abandon
         POST /devices/{}/messages/events
         GET /devices/{}/modules/{}/messages/deviceBound
         DELETE /devices/{}/modules/{}/messages/deviceBound/{}
         POST /devices/{}/modules/{}/messages/deviceBound/{}/abandon
         POST /devices/{}/modules/{}/messages/events",
    ),
    (
        "iothubowner registryRead registryReadWrite key",
        "GET /devices/{}/modules
         GET /devices/{}/modules/{}",
    ),
    (
        "iothubowner registryReadWrite key",
        "DELETE/PUT /devices/{}/modules/{}
",
    ),
    (
        // None of these senders: tests/sdk/provisioning has devices with an enrollment.
        "enrolled",
        "POST /{}/registrations/{}
         GET /{}/registrations/{}/operations/{}
         PUT /{}/registrations/{}/register",
    ),
    (
        "key",
        "POST /devices/{}/modules/{}/deleteModuleOnBehalfOf
         GET /devices/{}/modules/{}/deviceAndModuleInDeviceScope
         GET /devices/{}/modules/{}/devicesAndModulesInDeviceScope
         POST /devices/{}/modules/{}/devicesAndModulesInTargetDeviceScope
         POST /devices/{}/modules/{}/getDeviceAndModuleOnBehalfOf
         POST /devices/{}/modules/{}/getModuleOnBehalfOf
         POST /devices/{}/modules/{}/getModulesOnTargetDevice
         PUT /devices/{}/modules/{}/putModuleOnBehalfOf",
    ),
];

/// The operations of [`PERMITTED`], such as `GET /devices/{}`, with their senders.
fn permitted() -> BTreeMap<String, &'static str> {
    let mut operations = BTreeMap::new();
    for (senders, lines) in PERMITTED {
        for line in lines.lines() {
            let (methods, path) = line.trim().split_once(' ').expect("methods and a path");
            for method in methods.split('/') {
                operations.insert(format!("{method} {path}"), *senders);
            }
        }
    }
    operations
}

/// The operations of the OpenAPI document, in the same form. It contains all operations of the hub.
fn documented(hub: &HubProcess) -> Vec<String> {
    let answer = ask(hub, "GET /openapi.json", "", "");
    let document: serde_json::Value =
        serde_json::from_str(answer.lines().last().expect("a body")).expect("JSON");
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        let segments =
            path.split('/').map(|segment| if segment.starts_with('{') { "{}" } else { segment });
        let path = segments.collect::<Vec<_>>().join("/");
        let methods = item.as_object().expect("operations").keys();
        operations.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    operations.sort();
    operations
}

/// The key of the device and its modules.
const KEY: &str = "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=";

/// Creates the device and the modules in the requests, unless they exist.
fn create_identities(hub: &HubProcess) {
    let keys = format!(r#""symmetricKey":{{"primaryKey":"{KEY}","secondaryKey":"{KEY}"}}"#);
    let body = format!(r#"{{"capabilities":{{"iotEdge":true}},"authentication":{{{keys}}}}}"#);
    ask(hub, "PUT /devices/x", "", &body);
    ask(hub, "PUT /devices/x/modules/x", "", &body);
    // The hub has created this module with other keys.
    ask(hub, "PUT /devices/x/modules/$edgeHub", "If-Match: *\r\n", &body);
}

/// Returns the token of a standard policy.
fn policy_token(hub: &HubProcess, policy: &str) -> String {
    let variable = match policy {
        "iothubowner" => "IRONHUB_SERVICE_CONNECTION_STRING".to_owned(),
        policy => format!("IRONHUB_POLICY_{}_CONNECTION_STRING", policy.to_uppercase()),
    };
    let account = ServiceConnectionString::parse(&hub.env(&variable)).expect("a string");
    token("localhost", policy, &account.key, KeyForm::Decoded, FAR_FUTURE).expect("a token")
}

/// Sends a request without a valid body, and returns whether the hub accepts its credentials.
fn is_permitted(hub: &HubProcess, operation: &str, senders: &str, authorization: &str) -> bool {
    // Only the module `$edgeHub` has operations that no policy permits.
    let module = if senders == "key" { "modules/$edgeHub" } else { "modules/x" };
    // Later requests need the device `x`, so it must stay enabled.
    let request = operation.replace("{}/disable", "other/disable");
    let request = request.replace("modules/{}", module).replace("{}", "x");
    let mut client = Https::connect(hub);
    client.send(head(&request, authorization, "Content-Length: 2\r\n\r\n{}").as_bytes());
    !summary(&client.rest()).starts_with("401")
}

#[test]
fn every_operation_requires_its_permission() {
    let hub = HubProcess::start(&[]);
    let operations = permitted();
    assert_eq!(documented(&hub), operations.keys().cloned().collect::<Vec<_>>());

    let device = token("localhost/devices/x", "", KEY, KeyForm::Decoded, FAR_FUTURE);
    let mut senders = vec![
        ("none", String::new()),
        ("garbage", "SharedAccessSignature garbage".to_owned()),
        ("key", device.expect("a token")),
    ];
    for policy in ["iothubowner", "service", "device", "registryRead", "registryReadWrite"] {
        senders.push((policy, policy_token(&hub, policy)));
    }
    let mut wrong = Vec::new();
    for (sender, authorization) in senders {
        create_identities(&hub);
        // In this order, the requests that delete identities come last.
        for (operation, permitted) in operations.iter().rev() {
            let expected = permitted.split(' ').any(|name| name == sender);
            if is_permitted(&hub, operation, permitted, &authorization) != expected {
                wrong.push(format!("{operation} by {sender}: should be permitted: {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
