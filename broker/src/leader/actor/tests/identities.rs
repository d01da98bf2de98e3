use std::thread;

use actix::AsyncContext;
use actix::fut::wrap_future;
use futures_util::FutureExt;
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::registry::{AuthenticationRequest, IfMatch, PutMode};

use crate::hub::test_hub::*;
use crate::leader::actor::reply::Reply;
use crate::leader::tests::run_with_hub;
use ironhub_api::session::{Batch, CloseReason, SessionStart};

#[test]
fn disabling_a_device_closes_its_sessions_and_those_of_its_modules() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        hub.update_device(|device| device.status = DeviceStatus::Disabled).await;
        for (client, identity) in [(&of_device, device()), (&of_module, module())] {
            assert_eq!(client.sink.close_reason(), Some(CloseReason::Disabled));
            assert_eq!(client.send_empty().await, Err(HubError::SessionFenced));
            let disabled = HubError::DeviceDisabled("d".into());
            let auth = hub.log_in(identity, &key_token(identity, KEY)).await;
            assert_eq!(auth.unwrap_err(), disabled);
            let auth = client.session.info().auth;
            let sent = hub
                .leader
                .devices()
                .send_d2c(
                    identity,
                    auth,
                    Batch { messages: vec![D2cMessage::default()], table_key: None },
                )
                .await;
            assert_eq!(sent, Err(disabled.clone()));
            assert_eq!(hub.leader.devices().receive_c2d(identity).await, Err(disabled));
        }
        // Services may still send messages to it.
        hub.send_c2d(device(), "later").await;
        hub.update_device(|_| ()).await;
        hub.connect(device()).await;
    });
}

#[test]
fn an_actor_is_not_released_while_it_may_work_for_a_caller_that_has_left() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        let id = &device().device;
        let directory = hub.state.directory(id);
        directory.handle(id).unwrap().view().await.unwrap();
        directory.clone().release(id).await;
        assert!(directory.active(id).is_none());

        // Its request could still be in the mailbox, behind the release.
        directory.handle(id).unwrap().view().await.unwrap();
        let mut release = Box::pin(directory.clone().release(id));
        assert!(release.as_mut().now_or_never().is_none());
        drop(directory.handle(id));
        release.await;
        assert!(directory.active(id).is_some());

        disks.set_stalled(true);
        let handle = directory.handle(id).unwrap();
        handle
            .tell(|actor, ctx| actor.enqueue_c2d(None, message("1"), Reply::channel().0, ctx))
            .await;
        drop(handle);
        directory.clone().release(id).await;
        assert!(directory.active(id).is_some());
        disks.set_stalled(false);
    });
}

#[test]
fn an_actor_is_not_released_before_a_change_that_outlasts_its_request() {
    run_with_hub(async |hub| {
        let id = &device().device;
        let directory = hub.state.directory(id);
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        let handle = directory.handle(id).unwrap();
        let pause = handle.execute(|_, ctx| {
            ctx.wait(wrap_future(finished.map(drop)));
            Ok(())
        });
        pause.await.unwrap();
        drop(handle);
        let mut release = Box::pin(directory.clone().release(id));
        assert!(release.as_mut().now_or_never().is_none());
        assert_eq!(directory.len(), 1);
        drop(finish);
        release.await;
        assert!(directory.active(id).is_none());
    });
}

#[test]
fn only_an_mqtt_login_starts_the_actor_on_its_own_thread() {
    run_with_hub(async |hub| {
        let id = &device().device;
        let directory = hub.state.directory(id);
        let other = actix::Arbiter::new();
        for (start, is_on_other) in [(SessionStart::None, false), (SessionStart::Clean, true)] {
            directory.clone().release(id).await;
            let (directory, id) = (directory.clone(), id.clone());
            let (sender, login) = tokio::sync::oneshot::channel();
            other.spawn_fn(move || {
                drop(sender.send((thread::current().id(), directory.handle_for_login(&id, start))));
            });
            let (other, handle) = login.await.unwrap();
            let own = handle.unwrap().execute(|_, _| Ok(thread::current().id())).await.unwrap();
            assert_eq!(own == other, is_on_other, "{start:?}");
        }
        other.stop();
    });
}

#[test]
fn deleting_a_device_deletes_its_modules_queues_and_twins() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        of_device.want_c2d(5);
        hub.send_c2d(device(), "1").await;
        of_device.c2d(1).await;
        hub.send_c2d(module(), "2").await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        for client in [&of_device, &of_module] {
            assert_eq!(client.sink.close_reason(), Some(CloseReason::Deleted));
        }
        let gone = HubError::DeviceNotFound("d".into());
        assert_eq!(hub.leader.devices().send_c2d(device(), message("3")).await, Err(gone.clone()));
        assert_eq!(hub.leader.registry().modules(&device().device).await.unwrap_err(), gone);
        hub.create("d").await;
        assert!(hub.leader.registry().modules(&device().device).await.unwrap().is_empty());
        let view = hub.twin_view(device()).await;
        assert_eq!((view.twin.desired.version, view.c2d_count), (1, 0));
    });
}

#[test]
fn deleting_a_module_closes_only_its_own_session() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        let id = module().module.clone().unwrap();
        let stale = hub
            .leader
            .registry()
            .delete_module(&device().device, &id, Some(IfMatch::parse("\"other\"")))
            .await;
        assert!(matches!(stale, Err(HubError::PreconditionFailed { .. })));
        assert_eq!(of_module.sink.close_reason(), None);
        hub.leader.registry().delete_module(&device().device, &id, None).await.unwrap();
        assert_eq!(of_module.sink.close_reason(), Some(CloseReason::Deleted));
        assert_eq!(of_device.sink.close_reason(), None);
        let gone = HubError::ModuleNotFound("d/m".into());
        assert_eq!(hub.leader.registry().module(&device().device, &id).await.unwrap_err(), gone);
        assert_eq!(hub.leader.devices().twin(module()).await.unwrap_err(), gone);
        assert_eq!(hub.leader.devices().send_c2d(module(), message("1")).await, Err(gone));
    });
}

#[test]
fn a_new_key_closes_only_the_session_of_its_identity() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        let any = || PutMode::Update(IfMatch::Any);
        hub.put_module(any(), AuthenticationRequest::Sas(keys(KEY))).await;
        assert_eq!(of_module.sink.close_reason(), None, "the key is unchanged");
        hub.put_module(any(), AuthenticationRequest::Sas(keys(OTHER_KEY))).await;
        assert_eq!(of_module.sink.close_reason(), Some(CloseReason::Rekeyed));
        assert_eq!(of_device.sink.close_reason(), None);
        let renewed = of_device.session.renew(key_token(device(), KEY)).unwrap();
        assert!(renewed.await.unwrap().is_ok());
        let refused = of_device.session.renew(key_token(device(), OTHER_KEY)).unwrap();
        assert!(matches!(refused.await.unwrap(), Err(HubError::Unauthorized(_))));
        assert_eq!(of_device.sink.close_reason(), None, "its old token is still valid");
        hub.set_authentication(AuthenticationRequest::Sas(keys(OTHER_KEY))).await;
        assert_eq!(of_device.sink.close_reason(), Some(CloseReason::Rekeyed));
    });
}
