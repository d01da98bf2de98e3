//! Permissions of device links, and reasons to detach them (device-protocols.md 3.4, 3.5, 3.12).

use ironhub_domain::device::DeviceStatus;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::{End, Performative};
use ironhub_wire::amqp::{Attach, Map, Role, Value};

use super::{EVENTS, disable, id, modes, update};
use crate::frontends::amqp::tests::client::{CHANNEL, Client};
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::{HOST, LateInput, OTHER_KEY, run};
use crate::router::request::CloseReason;

/// Returns the result of attaching a link, for a client with the tokens of `dev1` and its module `mod1`.
fn check(role: Role, address: &str, expected: Option<&str>) {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        assert_eq!(client.put_own("devices/dev1/modules/mod1").await, 200);
        client.attach(2, role, address).await;
        match expected {
            None => drop(client.answer_to_attach(2).await),
            Some(condition) => {
                assert_eq!(client.fault().await, format!("detach {condition}"), "{address}");
                // No session was opened.
                assert_eq!(amqp.probe.sessions(), 0);
            }
        }
    });
}

#[test]
fn permits_links_by_address_and_direction() {
    use Role::{Receiver, Sender};
    for address in [
        "/devices/dev1/messages/events".to_owned(),
        "devices/dev1/messages/events/".to_owned(),
        format!("amqps://{HOST}/devices/dev1/messages/events"),
        format!("amqps://{HOST}:5671/Devices/d%65v1/Messages/Events?x=y"),
    ] {
        check(Sender, &address, None);
    }
    check(Receiver, "/devices/dev1/messages/deviceBound", None);
    for role in [Sender, Receiver] {
        check(role, "/devices/dev1/methods/devicebound", None);
        check(role, "/devices/dev1/twin", None);
        check(role, "/devices/dev1/modules/mod1/twin", None);
        // Telemetry in one direction, module inputs in the other.
        check(role, "/devices/dev1/modules/mod1/messages/events", None);
    }
    check(Receiver, "/devices/dev1/modules/mod1/messages/devicebound", None);
    let not_allowed = Some("amqp:not-allowed");
    check(Receiver, "/devices/dev1/messages/events", not_allowed);
    check(Sender, "/devices/dev1/messages/devicebound", not_allowed);
    let unauthorized = Some("amqp:unauthorized-access");
    check(Sender, "/devices/dev2/messages/events", unauthorized);
    check(Sender, "/devices/dev1/modules/mod2/messages/events", unauthorized);
    check(Sender, "/devices/DEV1/messages/events", unauthorized);
    let not_found = Some("amqp:not-found");
    check(Sender, "/devices/dev1/messages", not_found);
    check(Sender, "/devices/dev1/nowhere", not_found);
}

#[test]
fn policies_can_act_for_all_existing_devices() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        assert_eq!(client.put_token(HOST, "device", 3600).await, 200);
        client.attached(2, Role::Sender, EVENTS).await;
        client.attached(3, Role::Sender, "/devices/dev2/modules/mod1/messages/events").await;
        // The error does not reveal whether the identity exists.
        for (handle, address) in [
            (4, "/devices/nobody/twin"),
            (5, "/devices/dev1/modules/none/twin"),
            (6, "/devices/off/twin"),
        ] {
            client.attach(handle, Role::Sender, address).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{address}");
        }
    });
}

#[test]
fn acting_for_devices_requires_device_connect_and_the_scope() {
    Frontend::run(async |amqp| {
        let other = format!("{HOST}/devices/dev2");
        for (resource, policy) in [(HOST, "service"), (other.as_str(), "device")] {
            let mut client = amqp.connect_cbs().await;
            assert_eq!(client.put_token(resource, policy, 3600).await, 200);
            client.attach(2, Role::Sender, EVENTS).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{policy}");
        }
    });
}

#[test]
fn only_cbs_is_available_before_login() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect().await;
        for (handle, address) in
            (2..).zip(["/devices/dev1/messages/events", "/devices/nobody/twin", "/devices/dev1/x"])
        {
            client.attach(handle, Role::Sender, address).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{address}");
        }
        client.open_cbs().await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
    });
}

#[test]
fn identities_are_connected_while_they_have_links() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        let model = Map::default().with("com.microsoft:model-id", Value::string("dtmi:x;1"));
        let snd = ironhub_wire::amqp::performative::SenderSettleMode::Mixed;
        let rcv = ironhub_wire::amqp::performative::ReceiverSettleMode::First;
        let attach = modes(2, Role::Sender, EVENTS, snd, rcv);
        client.attach_with(Attach { properties: Some(model), ..attach }).await;
        client.answer_to_attach(2).await;
        client.attached(3, Role::Receiver, "/devices/dev1/messages/devicebound").await;
        let dev1 = amqp.probe.requests("dev1");
        assert_eq!((dev1.is_open(), dev1.model_id.as_deref()), (true, Some("dtmi:x;1")));
        assert_eq!(amqp.probe.sessions(), 1);
        for handle in [2, 3] {
            client.detach(handle).await;
            client.expect(|p| matches!(p, Performative::Detach(d) if d.handle == handle)).await;
        }
        amqp.probe.until("dev1", |dev1| !dev1.is_open()).await;
        client.attached(4, Role::Sender, EVENTS).await;
        assert_eq!(amqp.probe.sessions(), 2);
        // Ending the AMQP session detaches its links.
        client.write(CHANNEL, Performative::End(End::default()), b"").await;
        amqp.probe.until("dev1", |dev1| !dev1.is_open()).await;
    });
}

#[test]
fn a_newer_connection_replaces_the_session() {
    Frontend::run(async |amqp| {
        let mut alone = amqp.connect_sender().await;
        let mut shared = amqp.connect_device().await;
        assert_eq!(shared.put_own("devices/dev2").await, 200);
        shared.attached(2, Role::Sender, "/devices/dev2/messages/events").await;
        shared.attached(3, Role::Sender, EVENTS).await;
        // The connection closes, because it had no other identity.
        assert_eq!(alone.fault().await, "detach amqp:link:stolen");
        assert_eq!(alone.fault().await, "close amqp:link:stolen");
        // The connection stays open, because it has another identity.
        let mut newest = amqp.connect_sender().await;
        assert_eq!(shared.fault().await, "detach amqp:link:stolen");
        shared.transfer(2, b"").await;
        shared.next_disposition().await;
        newest.transfer(2, b"").await;
        newest.next_disposition().await;
    });
}

#[test]
fn a_takeover_waits_for_input_that_the_runtime_has_not_noticed() {
    Frontend::run(async |amqp| {
        let mut late = LateInput::new().await;
        let mut older = Client::new(amqp.accept(4096, late.peer()));
        older.open().await;
        older.open_cbs().await;
        assert_eq!(older.put_own("devices/dev1").await, 200);
        older.attached(2, Role::Sender, EVENTS).await;
        let message = MessageBuilder::default().data(b"last").finish();
        late.check_takeover(&amqp.hub, &id("dev1"), older.transfer(2, &message)).await;
    });
}

#[test]
fn detaches_closed_sessions_with_the_reason() {
    run(|| async {
        for (reason, expected) in [
            (CloseReason::Disabled, "amqp:unauthorized-access"),
            (CloseReason::Rekeyed, "amqp:unauthorized-access"),
            (CloseReason::Deleted, "amqp:not-found"),
        ] {
            let amqp = Frontend::new().await;
            let mut client = amqp.connect_sender().await;
            client.attached(3, Role::Receiver, "/devices/dev1/messages/devicebound").await;
            let hub = &amqp.hub;
            match reason {
                CloseReason::Disabled => disable(hub, "dev1").await,
                CloseReason::Rekeyed => update(hub, "dev1", OTHER_KEY, DeviceStatus::Enabled).await,
                _ => hub.leader.registry().delete_identity(&id("dev1").device, None).await.unwrap(),
            }
            for _ in 0..2 {
                assert_eq!(client.fault().await, format!("detach {expected}"), "{reason:?}");
            }
        }
    });
}

#[test]
fn limits_the_links_of_an_identity() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        for handle in 2..18 {
            client.attached(handle, Role::Sender, EVENTS).await;
        }
        client.attach(18, Role::Sender, EVENTS).await;
        assert_eq!(client.fault().await, "detach amqp:resource-limit-exceeded");
    });
}
