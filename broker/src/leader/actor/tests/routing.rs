use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::event::{D2cMessage, Event};
use ironhub_domain::ids::DeviceId;
use ironhub_domain::job::{Job, JobId, JobRequest};
use ironhub_domain::partition::Stream;
use ironhub_domain::registry::{IfMatch, ImportItem, PutMode};
use ironhub_domain::routing::Routing;
use serde_json::{Value, json};

use crate::hub::test_hub::*;
use crate::leader::tests::run_with_hub;
use crate::partition::EventReader;

async fn put_routes(hub: &TestHub, routes: &[(&str, &str, &str)], fallback: bool) {
    let routes: Vec<Value> = routes
        .iter()
        .enumerate()
        .map(|(n, (source, condition, endpoint))| {
            json!({
                "name": format!("r{n}"),
                "source": source,
                "condition": condition,
                "endpointNames": [endpoint],
                "isEnabled": true,
            })
        })
        .collect();
    let endpoint = |name: &str| json!({ "name": name });
    let routing = Routing::from_json(&json!({
        "endpoints": { "eventHubs": [endpoint("hot"), endpoint("rest")] },
        "routes": routes,
        "enrichments": [{ "key": "where", "value": "$twin.tags.floor", "endpointNames": ["hot"] }],
        "fallbackRoute": { "isEnabled": fallback },
    }));
    hub.leader.system_records().put_routing(routing.unwrap(), None).await.unwrap();
}

/// The events of the device's partition in one event log.
fn events(hub: &TestHub, stream: u32) -> Vec<Event> {
    let context = hub.state.context(&device().device);
    let partition = context.id();
    let watermark = hub.watermarks.subscribe(partition, Stream(stream));
    let reader = EventReader::new(hub.store.clone(), partition, Stream(stream), watermark);
    reader.read(0, usize::MAX, 1000).unwrap()
}

fn property<'a>(event: &'a Event, name: &str) -> Option<&'a str> {
    let found = event.message.properties.iter().find(|property| property.name == name);
    found.and_then(|property| property.value.as_deref())
}

async fn send(client: &Client, body: &str) {
    let mut message = D2cMessage { body: body.to_owned().into(), ..D2cMessage::default() };
    message.system.content_type = Some("application/json".into());
    message.system.content_encoding = Some("utf-8".into());
    let stored = client.session.send_d2c(vec![message]).unwrap();
    assert_eq!(stored.await.unwrap(), Ok(()));
}

fn bodies(events: &[Event]) -> Vec<String> {
    events.iter().map(|e| String::from_utf8(e.message.body.to_vec()).unwrap()).collect()
}

#[test]
fn messages_follow_their_routes_and_all_others_the_fallback_route() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        send(&client, r#"{"t":1}"#).await;
        let two =
            [("DeviceMessages", "$body.t > 30", "hot"), ("DeviceMessages", "$body.t > 40", "rest")];
        put_routes(&hub, &two, true).await;
        hub.set_tags(device(), r#"{"floor":7}"#).await;
        for t in [20, 35, 45] {
            send(&client, &format!(r#"{{"t":{t}}}"#)).await;
        }
        assert_eq!(bodies(&events(&hub, 0)), [r#"{"t":1}"#, r#"{"t":20}"#]);
        assert_eq!(bodies(&events(&hub, 1)), [r#"{"t":35}"#, r#"{"t":45}"#]);
        assert_eq!(bodies(&events(&hub, 2)), [r#"{"t":45}"#]);
        assert_eq!(property(&events(&hub, 1)[0], "where"), Some("7"));
        assert_eq!(property(&events(&hub, 2)[0], "where"), None);
        // Without the fallback route, messages that match no route are discarded, but acknowledged.
        put_routes(&hub, &two, false).await;
        send(&client, r#"{"t":2}"#).await;
        assert_eq!(events(&hub, 0).len(), 2);
        // The events of an endpoint are deleted together with the endpoint.
        hub.leader.system_records().put_routing(Routing::default(), None).await.unwrap();
        assert!(events(&hub, 1).is_empty() && events(&hub, 2).is_empty());
        send(&client, r#"{"t":99}"#).await;
        assert_eq!(events(&hub, 0).len(), 3);
    });
}

#[test]
fn device_events_are_stored_once_and_in_order() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::start(&disks, Default::default()).await;
        let all = [
            ("DeviceConnectionStateEvents", "true", "hot"),
            ("TwinChangeEvents", "true", "hot"),
            ("DeviceLifecycleEvents", "true", "hot"),
        ];
        put_routes(&hub, &all, true).await;
        hub.create("d").await;
        let refused = hub.leader.devices().update_twin(
            device(),
            ironhub_domain::twin::TwinUpdate::parse_patch(br#"{"tags":{"a":1}}"#).unwrap(),
            IfMatch::parse("\"stale\""),
        );
        assert!(matches!(refused.await, Err(HubError::PreconditionFailed { .. })));
        let client = hub.connect(device()).await;
        hub.set_desired(device(), r#"{"p":1}"#).await;
        let newer = hub.connect(device()).await;
        drop(client);
        send(&newer, "{}").await;
        drop(newer);
        hub.set_tags(device(), r#"{"floor":3}"#).await;
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        let stored_events = events(&hub, 1);
        let operations: Vec<_> =
            stored_events.iter().map(|event| property(event, "opType").unwrap()).collect();
        let expected = [
            "createDeviceIdentity",
            "deviceConnected",
            "updateTwin",
            "deviceDisconnected",
            "deviceConnected",
            "deviceDisconnected",
            "updateTwin",
            "deleteDeviceIdentity",
        ];
        assert_eq!(operations, expected);
        let number = |event: &Event| {
            let body: Value = serde_json::from_slice(&event.message.body).unwrap();
            body["sequenceNumber"].as_str().map(str::to_owned)
        };
        let numbers: Vec<_> = stored_events.iter().filter_map(number).collect();
        assert!(numbers.len() == 4 && numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
        assert_eq!(
            property(&stored_events[6], "where"),
            Some("3"),
            "enrichments see the twin after the change"
        );
        assert_eq!(property(&stored_events[7], "where"), Some("3"));
        assert_eq!(events(&hub, 0).len(), 1, "telemetry only");
        hub.stop();

        // The routes are loaded after a restart.
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        assert_eq!(events(&hub, 1).len(), 9);
    });
}

#[test]
fn an_identity_that_is_imported_with_its_twin_creates_events() {
    run_with_hub(async |hub| {
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        let routes =
            [("TwinChangeEvents", "true", "hot"), ("DeviceLifecycleEvents", "true", "hot")];
        put_routes(&hub, &routes, true).await;
        for (mode, floor) in [("create", 1), ("update", 2), ("update", 2), ("createOrUpdate", 3)] {
            for module in [None, Some("m")] {
                let mut item = json!({ "id": "d", "importMode": mode, "tags": { "floor": floor } });
                if let Some(module) = module {
                    item["moduleId"] = module.into();
                }
                let item = ImportItem::parse(item.to_string().as_bytes());
                assert_eq!(hub.leader.registry().bulk(vec![item]).await, [], "{mode}");
            }
        }
        let stored_events = events(&hub, 1);
        let operation = |event: &Event| {
            let of_module = property(event, "moduleId").is_some();
            (property(event, "opType").unwrap().to_owned(), of_module)
        };
        let operations: Vec<_> = stored_events.iter().map(operation).collect();
        let twice = |operation: &str| [false, true].map(|m| (operation.to_owned(), m));
        assert_eq!(operations[..2], twice("createDeviceIdentity"));
        assert_eq!(operations[2..4], twice("replaceTwin"));
        assert_eq!(operations[operations.len() - 2..], twice("replaceTwin"));
        for (event, floor) in stored_events.iter().zip([1, 1, 2, 2]) {
            let body: Value = serde_json::from_slice(&event.message.body).unwrap();
            assert_eq!(body["tags"]["floor"], floor);
        }
        assert_eq!(property(&stored_events[2], "where"), Some("2"));
    });
}

#[test]
fn each_change_of_a_job_status_creates_an_event() {
    run_with_hub(async |hub| {
        let route = [("DeviceJobLifecycleEvents", "true", "hot")];
        put_routes(&hub, &route, true).await;
        let body =
            br#"{"jobId":"d","type":"scheduleUpdateTwin","updateTwin":{"etag":"*","tags":{"a":1}},
            "queryCondition":"*","startTime":"2999-01-01T00:00:00Z"}"#;
        let id = JobId::new("d").unwrap();
        let request = JobRequest::parse(id.clone(), body, 1024).unwrap();
        hub.leader.jobs().create_job(request).await.unwrap();
        hub.leader.jobs().cancel_job(&id).await.unwrap();
        assert!(hub.leader.jobs().cancel_job(&id).await.is_err());
        // The job has the same name as the device, so its events are in the same partition.
        let stored_events = events(&hub, 1);
        let operations: Vec<_> =
            stored_events.iter().map(|e| property(e, "opType").unwrap()).collect();
        assert_eq!(operations, ["scheduleJob", "cancelJob"]);
        assert_eq!(property(&stored_events[0], "jobId"), Some("d"));
        assert_eq!(property(&stored_events[0], "deviceId"), None);
        let body: Value = serde_json::from_slice(&stored_events[1].message.body).unwrap();
        assert_eq!((&body["jobId"], &body["status"]), (&json!("d"), &json!("cancelled")));
    });
}

#[test]
fn a_missing_job_event_is_stored_first_after_a_restart() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::start(&disks, Default::default()).await;
        let route = [("DeviceJobLifecycleEvents", "true", "hot")];
        let body = |name: &str| {
            let body = format!(
                r#"{{"jobId":"{name}","type":"scheduleUpdateTwin","updateTwin":{{"tags":{{"a":1}}}},
                "queryCondition":"*","startTime":"2999-01-01T00:00:00Z"}}"#
            );
            JobRequest::parse(JobId::new(name).unwrap(), body.as_bytes(), 1024).unwrap()
        };
        // The node stops after the document was changed and before the event was stored. Both ids belong to one
        // partition.
        let names = ["d", "d2", "d3", "d4", "d5"].map(|name| DeviceId::new(name).unwrap());
        let group_of = |name: &DeviceId| hub.state.context(name).id();
        let neighbor =
            names[1..].iter().find(|name| group_of(name) == group_of(&names[0])).unwrap();
        for name in [names[0].as_str(), neighbor.as_str()] {
            let unsent_event = Some(format!("correlation of {name}"));
            let job = Job { unsent_event, ..Job::new(body(name), crate::clock::now()) };
            let stored = ironhub_api::wire::encode(&job).into();
            hub.leader
                .system_records()
                .put_document(DocumentKind::Job, name, stored, PutMode::Create)
                .await
                .unwrap();
        }
        let hub = hub.restart_from(&disks).await;
        put_routes(&hub, &route, true).await;
        // The missing event is stored before that of the next change.
        hub.leader.jobs().cancel_job(&JobId::new("d").unwrap()).await.unwrap();
        let stored_events = |hub: &TestHub| {
            let stored_events = events(hub, 1);
            let operation = |event: &Event| {
                let id = event.message.system.correlation_id.clone().unwrap();
                (property(event, "opType").unwrap().to_owned(), id)
            };
            stored_events.iter().map(operation).collect::<Vec<_>>()
        };
        let first = stored_events(&hub);
        assert_eq!(first[0], ("scheduleJob".to_owned(), "correlation of d".to_owned()));
        assert_eq!((first.len(), first[1].0.as_str()), (2, "cancelJob"));
        // The job runner stores the event of the other job by itself, and only once.
        actix_rt::spawn(crate::tasks::jobs::run(hub.frontend_router().as_system_leader().unwrap()));
        while stored_events(&hub).len() < 3 {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
        hub.leader
            .jobs()
            .store_missing_event(&JobId::new(neighbor.as_str()).unwrap())
            .await
            .unwrap();
        let all = stored_events(&hub);
        assert_eq!(all[2..], [("scheduleJob".to_owned(), format!("correlation of {neighbor}"))]);
    });
}
