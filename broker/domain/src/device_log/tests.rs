use core::net::{Ipv4Addr, SocketAddr};

use super::Standing::{Claimed, LoggedIn, Unknown};
use super::*;
use crate::ids::ModuleId;
use crate::test_values::device_id;

const NOW: UnixMs = UnixMs(1_000_000);

fn report(device: &str, address: u32, cause: Cause) -> Report {
    let address = SocketAddr::from((Ipv4Addr::from(address), 4000));
    Report::new(Event::ConnectionRefused, cause, "")
        .with_identity(IdentityId::device(device_id(device)))
        .with_client(Client { address, protocol: Protocol::Mqtt })
}

fn causes(log: &DeviceLog, device: &str) -> Vec<Cause> {
    let entries = log.read(&Selection::Device(device_id(device)), usize::MAX);
    entries.iter().map(|entry| entry.report.cause).collect()
}

#[test]
fn repeats_are_counted_and_move_to_the_end() {
    let mut log = DeviceLog::default();
    log.add(report("d", 1, Cause::WrongKey), LoggedIn, NOW);
    log.add(report("d", 1, Cause::Qos2), LoggedIn, NOW);
    let mut again = report("d", 1, Cause::WrongKey);
    again.client.as_mut().unwrap().address.set_port(4001);
    log.add(again, LoggedIn, UnixMs(NOW.0 + 5));
    assert_eq!(causes(&log, "d"), [Cause::Qos2, Cause::WrongKey]);
    let newest = &log.read(&Selection::Problems, 1)[0];
    assert_eq!((newest.count, newest.first, newest.last), (2, NOW, UnixMs(NOW.0 + 5)));
}

#[test]
fn floods_are_bounded_and_do_not_push_out_the_problems_of_a_registered_device() {
    let mut log = DeviceLog::default();
    log.add(report("d", 1, Cause::Qos2), LoggedIn, NOW);
    log.add(report("d", 1, Cause::Connected), LoggedIn, NOW);
    for n in 0..2 * PROBLEMS_MAX as u32 {
        log.add(report(&format!("unknown{n}"), n, Cause::UnknownDevice), Unknown, NOW);
        log.add(report(&format!("unknown{n}"), 1, Cause::UnknownDevice), Unknown, NOW);
        log.add(report(&format!("healthy{n}"), n, Cause::Connected), LoggedIn, NOW);
        log.add(report("d", n, Cause::WrongKey), LoggedIn, NOW);
    }
    let mut expected = vec![Cause::Qos2, Cause::Connected];
    expected.extend([Cause::WrongKey; 5]);
    assert_eq!(causes(&log, "d"), expected);
    assert_eq!(log.strangers.iter().count(), STRANGERS_MAX);
    assert_eq!(log.routine.iter().count(), ROUTINE_MAX);
}

#[test]
fn clients_without_credentials_do_not_push_out_the_problems_after_a_login() {
    let mut log = DeviceLog::default();
    log.add(report("d", 1, Cause::Qos2), LoggedIn, NOW);
    for module in ["a", "b"] {
        let identity = IdentityId::module(device_id("d"), ModuleId::new(module).unwrap());
        log.add(report("d", 2, Cause::UnknownModule).with_identity(identity), Claimed, NOW);
    }
    assert_eq!(causes(&log, "d"), [Cause::Qos2, Cause::UnknownModule]);
    for cause in Cause::ALL.iter().filter(|cause| cause.is_problem()) {
        log.add(report("d", 2, *cause), Claimed, NOW);
    }
    for n in 0..PROBLEMS_MAX + CLAIMS_MAX {
        log.add(report(&format!("d{n}"), 2, Cause::WrongKey), Claimed, NOW);
    }
    assert_eq!(causes(&log, "d"), [Cause::Qos2]);
    assert_eq!(log.claims.iter().count(), CLAIMS_MAX);
}

#[test]
fn the_oldest_problems_make_room() {
    let mut log = DeviceLog::default();
    for cause in Cause::ALL.iter().filter(|cause| cause.is_problem()) {
        log.add(report("d", 1, *cause), LoggedIn, NOW);
    }
    assert_eq!(causes(&log, "d"), Cause::ALL[Cause::ALL.len() - PER_DEVICE_MAX..]);
    for n in 0..PROBLEMS_MAX {
        log.add(report(&format!("d{n}"), 1, Cause::WrongKey), LoggedIn, NOW);
    }
    assert_eq!(log.problems.iter().count(), PROBLEMS_MAX);
    assert!(!log.problems.contains(&device_id("d")));
    assert_eq!(causes(&log, "d0"), [Cause::WrongKey]);
}

#[test]
fn unknown_devices_are_found_by_id_and_by_both_forms_of_their_address() {
    let mut log = DeviceLog::default();
    log.add(report("ghost", 7, Cause::UnknownDevice), Unknown, NOW);
    log.add(report("ghost", 8, Cause::TlsFailed).with_identity(None), Unknown, NOW);
    assert_eq!(causes(&log, "ghost"), [Cause::UnknownDevice]);
    for address in ["0.0.0.7", "::ffff:0.0.0.7"] {
        assert_eq!(log.read(&Selection::Address(address.parse().unwrap()), 9).len(), 1);
    }
    assert_eq!(log.read(&Selection::Unidentified, 9)[0].report.cause, Cause::TlsFailed);
}

#[test]
fn warnings_are_limited_for_each_entry_and_in_total() {
    let mut log = DeviceLog::default();
    assert!(log.add(report("d", 1, Cause::Connected), LoggedIn, NOW).is_none());
    let strangers =
        (0..100).filter_map(|n| log.add(report("x", n, Cause::TlsFailed), Unknown, NOW));
    assert_eq!(strangers.count(), WARNINGS_MAX as usize);
    let repeats = (0..100).filter_map(|_| log.add(report("d", 1, Cause::WrongKey), LoggedIn, NOW));
    assert_eq!(repeats.count(), 1);
    let later = UnixMs(NOW.0 + WARNING_PERIOD_MS);
    assert_eq!(log.add(report("d", 1, Cause::WrongKey), LoggedIn, later).unwrap().entry.count, 101);
    assert_eq!(log.add(report("x", 0, Cause::TlsFailed), Unknown, later).unwrap().suppressed, 80);
}

#[test]
fn details_have_no_secrets_and_no_control_characters() {
    for (detail, expected) in [
        ("topic a\n\x1b[2J\u{202e}", r"topic a\n\u{1b}[2J\u{202e}"),
        ("id HostName=h;SharedAccessKey=abc", "id HostName=h;[secret removed]"),
        ("SharedAccessSignature sr=h&sig=abc&se=1", "SharedAccessSignature sr=h&[secret removed]"),
        ("sr%3Dh%26SIG%3Dabc", "sr%3Dh%26[secret removed]"),
    ] {
        assert_eq!(&*text::sanitize(detail), expected);
    }
    for long in ["x", "ä", "€", "\n"] {
        let safe = text::sanitize(&long.repeat(10_000));
        assert!(safe.len() < text::DETAIL_BYTES_MAX + 16 && safe.ends_with("..."), "{safe}");
    }
}

#[test]
fn the_documentation_lists_every_cause() {
    let page = include_str!("../../../../docs/start/troubleshooting.md");
    for cause in Cause::ALL {
        assert!(page.contains(&format!("`{}`", cause.label())), "{cause:?}");
    }
}
