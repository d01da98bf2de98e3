//! Tests gates without sockets. Tokio's clock is paused, so waiting takes no time.

use std::future::poll_fn;

use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, ModuleId};
use tokio::time::{advance, timeout};

use super::*;

const LOGIN_TIME: Duration = Duration::from_secs(30);

fn gate(connections: usize, per_address: usize, per_device: usize) -> Arc<Gate> {
    Gate::new(Limits::new(connections, per_address, per_device, LOGIN_TIME))
}

fn admit(gate: &Arc<Gate>, address: &str) -> Result<Slot, Refused> {
    gate.admit(Some(address.parse().unwrap()))
}

fn log_in(slot: &Slot, device: &str) -> Result<(), HubError> {
    slot.login().complete(Identity::Device(device))
}

/// Why the connection must close. `None` if it may stay open for a day.
async fn expired(slot: &mut Slot) -> Option<Expired> {
    let day = Duration::from_secs(24 * 3600);
    timeout(day, poll_fn(|cx| slot.poll_expired(cx))).await.ok()
}

/// Returns whether the connection must close now.
fn is_displaced(slot: &mut Slot) -> bool {
    let mut cx = Context::from_waker(std::task::Waker::noop());
    slot.poll_expired(&mut cx) == Poll::Ready(Expired::Displaced)
}

#[tokio::test(start_paused = true)]
async fn a_connection_ends_unless_its_client_logs_in_in_time() {
    let gate = gate(100, 100, 100);
    let mut silent = admit(&gate, "192.0.2.1").unwrap();
    let start = Instant::now();
    assert_eq!(expired(&mut silent).await, Some(Expired::Deadline));
    assert_eq!(start.elapsed(), LOGIN_TIME + LOGIN_TIME_EXTRA);
    for (allowed, expected) in [(2 * LOGIN_TIME, 2 * LOGIN_TIME), (LOGIN_TIME / 2, LOGIN_TIME)] {
        let mut slow = admit(&gate, "192.0.2.1").unwrap();
        let start = Instant::now();
        slow.login().allow(allowed);
        assert_eq!(expired(&mut slow).await, Some(Expired::Deadline));
        assert_eq!(start.elapsed(), expected + LOGIN_TIME_EXTRA);
    }
    let mut known = admit(&gate, "192.0.2.1").unwrap();
    log_in(&known, "d").unwrap();
    assert_eq!(expired(&mut known).await, None);
    let admin = Gate::new(Limits::admin());
    assert_eq!(expired(&mut admit(&admin, "192.0.2.1").unwrap()).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_address_has_a_bound_until_its_clients_log_in() {
    let gate = gate(100, 2, 100);
    let first = admit(&gate, "192.0.2.1").unwrap();
    let mut second = admit(&gate, "::ffff:192.0.2.1").unwrap();
    assert_eq!(admit(&gate, "192.0.2.1").unwrap_err(), Refused::Address);
    let _other = admit(&gate, "192.0.2.2").unwrap();
    log_in(&first, "d1").unwrap();
    let mut third = admit(&gate, "192.0.2.1").unwrap();
    assert_eq!(admit(&gate, "192.0.2.1").unwrap_err(), Refused::Address);
    // A connection that had enough time for a login is closed to make room.
    advance(LOGIN_TIME_FAIR).await;
    let _fourth = admit(&gate, "192.0.2.1").unwrap();
    assert!(is_displaced(&mut second) && !is_displaced(&mut third));
    assert!(log_in(&second, "d2").is_err(), "it is being closed");
}

#[tokio::test(start_paused = true)]
async fn an_ipv6_client_is_its_network_of_64_bits() {
    let gate = gate(100, 1, 100);
    let _first = admit(&gate, "2001:db8::1").unwrap();
    assert_eq!(admit(&gate, "2001:db8::ffff:1").unwrap_err(), Refused::Address);
    admit(&gate, "2001:db8:0:1::1").unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_oldest_pending_connection_makes_room_and_no_other() {
    let gate = gate(4, 4, 4);
    let known: Vec<_> = ["d1", "d2", "d3"]
        .map(|device| {
            let slot = admit(&gate, "192.0.2.1").unwrap();
            log_in(&slot, device).unwrap();
            slot
        })
        .into();
    let mut pending = admit(&gate, "192.0.2.2").unwrap();
    assert_eq!(admit(&gate, "192.0.2.3").unwrap_err(), Refused::Full);
    advance(LOGIN_TIME_FAIR).await;
    let last = admit(&gate, "192.0.2.3").unwrap();
    assert!(is_displaced(&mut pending));
    log_in(&last, "d4").unwrap();
    drop(pending);
    advance(LOGIN_TIME).await;
    assert_eq!(admit(&gate, "192.0.2.4").unwrap_err(), Refused::Full);
    assert_eq!(gate.open(), 4);
    drop((known, last));
    assert_eq!(gate.open(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_address_with_most_pending_connections_makes_room_at_any_age() {
    let gate = gate(8, 8, 8);
    let mut crowd: Vec<_> = (0..2).map(|_| admit(&gate, "192.0.2.1").unwrap()).collect();
    let mut others = ["192.0.2.2", "192.0.2.3"].map(|address| admit(&gate, address).unwrap());
    let _newcomer = admit(&gate, "192.0.2.4").unwrap();
    assert!(is_displaced(&mut crowd[0]) && !is_displaced(&mut crowd[1]));
    assert!(!others.iter_mut().any(is_displaced));
    assert_eq!(admit(&gate, "192.0.2.5").unwrap_err(), Refused::Full, "nobody has more than one");
}

#[tokio::test(start_paused = true)]
async fn pending_connections_leave_half_of_the_places_to_devices() {
    let gate = gate(60, 1000, 1000);
    let addresses = (0..60).map(|n| format!("192.0.2.{}", n % 10));
    let held: Vec<_> = addresses.filter_map(|address| admit(&gate, &address).ok()).collect();
    assert_eq!(held.len(), 30);
    advance(LOGIN_TIME_FAIR).await;
    let devices = (0..30).map(|n| {
        let slot = admit(&gate, "198.51.100.1").unwrap();
        log_in(&slot, &format!("d{n}")).unwrap();
        slot
    });
    assert_eq!(devices.collect::<Vec<_>>().len(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_device_has_a_bound_over_all_its_connections() {
    let gate = gate(100, 100, 2);
    let connect = |device: &str| {
        let slot = admit(&gate, "192.0.2.1").unwrap();
        log_in(&slot, device).map(|()| slot)
    };
    let first = connect("d").unwrap();
    let _second = connect("d").unwrap();
    assert!(connect("d").is_err());
    // A second login on the same connection does not count as another connection.
    log_in(&first, "d").unwrap();
    connect("e").unwrap();
    let module = admit(&gate, "192.0.2.1").unwrap();
    let of_module = IdentityId::module(DeviceId::new("d").unwrap(), ModuleId::new("m").unwrap());
    assert!(module.login().complete((&of_module).into()).is_err(), "it shares the device's places");
    drop(first);
    connect("d").unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_login_has_a_hundred_requests() {
    let gate = gate(100, 100, 100);
    let request = |slot: &Slot, times| (0..times).for_each(|_| slot.login().request());
    let [mut stranger, mut known] = [(); 2].map(|()| admit(&gate, "192.0.2.1").unwrap());
    request(&stranger, ANONYMOUS_REQUESTS_MAX);
    assert!(!is_displaced(&mut stranger));
    request(&stranger, 1);
    assert!(is_displaced(&mut stranger));
    request(&known, 1);
    log_in(&known, "d").unwrap();
    request(&known, 10 * ANONYMOUS_REQUESTS_MAX);
    assert!(!is_displaced(&mut known));
}

#[tokio::test(start_paused = true)]
async fn a_connection_behind_a_load_balancer_counts_for_its_client() {
    let gate = gate(100, 1, 100);
    let [first, second, third] = [(); 3].map(|()| gate.admit(None).unwrap());
    let client = "192.0.2.1".parse().unwrap();
    first.login().set_address(client).unwrap();
    assert_eq!(second.login().set_address(client), Err(Refused::Address));
    third.login().set_address("192.0.2.2".parse().unwrap()).unwrap();
    drop(first);
    second.login().set_address(client).unwrap();
}

#[tokio::test(start_paused = true)]
async fn nobody_is_admitted_without_memory_or_while_the_node_stops() {
    let memory = Arc::new(ClientMemory::default());
    memory.set_exhausted(true);
    let gate = Gate::within(Limits::admin(), memory.clone());
    assert_eq!(admit(&gate, "192.0.2.1").unwrap_err(), Refused::Memory);
    memory.set_exhausted(false);
    admit(&gate, "192.0.2.1").unwrap();
    gate.close();
    assert_eq!(admit(&gate, "192.0.2.1").unwrap_err(), Refused::Stopping);
}

#[tokio::test(start_paused = true)]
async fn connections_beyond_half_of_a_devices_bound_are_surplus() {
    let gate = gate(100, 100, 4);
    let slots: Vec<_> = (0..4).map(|_| admit(&gate, "192.0.2.1").unwrap()).collect();
    for slot in &slots {
        log_in(slot, "d").unwrap();
    }
    let surplus: Vec<_> = slots.iter().map(|slot| slot.login().is_surplus()).collect();
    assert_eq!(surplus, [false, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_one_address_leaves_the_admin_listener_to_others() {
    let gate = Gate::new(Limits::admin());
    let flood: Vec<_> = (0..100).filter_map(|_| admit(&gate, "192.0.2.1").ok()).collect();
    assert_eq!(flood.len(), ADMIN_CONNECTIONS_MAX / 2);
    let mut probe = admit(&gate, "192.0.2.2").unwrap();
    advance(ADMIN_TIME_FAIR).await;
    let _more: Vec<_> = (0..100).filter_map(|_| admit(&gate, "192.0.2.1").ok()).collect();
    assert!(!is_displaced(&mut probe));
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_login_can_send_little() {
    let gate = gate(100, 100, 100);
    let mut slot = admit(&gate, "192.0.2.1").unwrap();
    let receive = |slot: &mut Slot| {
        let work = |_: &mut Context<'_>| {
            crate::turns::note_received(3 << 20);
            Poll::<()>::Pending
        };
        let _ = slot.poll_turn(&mut Context::from_waker(std::task::Waker::noop()), work);
        is_displaced(slot)
    };
    assert!(!receive(&mut slot));
    assert!(receive(&mut slot));
    let mut known = admit(&gate, "192.0.2.1").unwrap();
    log_in(&known, "d").unwrap();
    assert!(!(0..10).any(|_| receive(&mut known)));
}

#[tokio::test(start_paused = true)]
async fn enrollments_share_a_quarter_of_the_places_for_a_limited_time() {
    let gate = gate(64, 64, 64);
    let fill = |group| {
        let slots = std::iter::repeat_with(|| admit(&gate, "192.0.2.1").unwrap());
        let slots =
            slots.take_while(|slot| slot.login().complete(Identity::Enrollment(group)).is_ok());
        slots.collect::<Vec<_>>()
    };
    let mut slots = ["a", "b", "c", "d", "e", "f"].map(fill);
    assert_eq!(slots.each_ref().map(Vec::len), [8, 4, 2, 1, 1, 0]);
    let start = Instant::now();
    assert_eq!(expired(&mut slots[0][0]).await, Some(Expired::Deadline));
    assert_eq!(start.elapsed(), ENROLLED_TIME_MAX);

    let device = &mut slots[1][0];
    assert!(!device.login().is_complete());
    log_in(device, "d").unwrap();
    assert!(device.login().is_complete());
    assert_eq!(expired(device).await, None);
    assert_eq!(fill("f").len(), 1);
    drop(slots);
    assert_eq!(fill("f").len(), 8);
}

#[tokio::test(start_paused = true)]
async fn the_devices_of_an_enrollment_group_leave_places_and_memory_for_others() {
    let gate = gate(1600, 100, 100);
    let fill = |group: &str| {
        let logins = (0..).map_while(|number| {
            let slot = admit(&gate, "192.0.2.1").ok()?;
            let device = format!("{group}{number}");
            slot.login().complete_in(Identity::Device(&device), GroupTag::of(group)).ok()?;
            Some(slot)
        });
        logins.collect::<Vec<Slot>>()
    };
    assert_eq!(["a", "b", ""].map(fill).map(|slots| slots.len()), [1400, 175, 25]);
    gate.memory.set_low(true);
    assert_eq!(["a", "b"].map(fill).map(|slots| slots.len()), [1000, 525]);
}
