use std::time::Duration;

use super::*;

fn link(host: &str, weight: u32) -> LinkedHub {
    LinkedHub { host: host.into(), port: None, policy: "p".into(), key: key(1), weight }
}

/// Returns the hubs of 1000 devices.
fn allocate(linked: &[LinkedHub], json: Value, current: Option<HubName>) -> Vec<String> {
    let hubs = Hubs { own: "own", linked };
    let group = with_keys(EnrollmentKind::Group, "g", 1, json);
    let candidates = hubs.list_candidates(&group, current.as_ref()).unwrap();
    let choices =
        (0..1000).map(|n| Allocation::choose(&group, &id(&format!("d{n}")), candidates.clone()));
    choices.map(|choice| hubs.host(&choice.hub).to_owned()).collect()
}

#[test]
fn devices_are_spread_over_the_permitted_hubs_by_weight() {
    let linked = [link("a", 300), link("b", 0)];
    let never = json!({"reprovisionPolicy": {"updateHubAssignment": false}});
    for (json, current, expected) in [
        (json!({}), None, [250, 750, 0]),
        (json!({"allocationPolicy": "geoLatency"}), None, [1000, 0, 0]),
        (json!({"allocationPolicy": "static", "iotHubs": ["B"]}), None, [0, 0, 1000]),
        (json!({"iotHubHostName": "own"}), Some(HubName::Linked("a".into())), [1000, 0, 0]),
        (json!({"iotHubs": ["own", "b", "unknown"]}), None, [500, 0, 500]),
        (never, Some(HubName::Linked("b".into())), [0, 0, 1000]),
    ] {
        let choices = allocate(&linked, json.clone(), current);
        for (host, expected) in ["own", "a", "b"].into_iter().zip(expected) {
            let count = choices.iter().filter(|choice| *choice == host).count();
            let tolerance = if expected % 1000 == 0 { 0 } else { 50 };
            assert!(count.abs_diff(expected) <= tolerance, "{json}: {count} at {host}");
        }
    }
}

#[test]
fn a_new_hub_moves_no_devices_between_the_others() {
    let before = allocate(&[link("a", 100)], json!({}), None);
    let after = allocate(&[link("a", 100), link("b", 100)], json!({}), None);
    assert!(before.iter().zip(&after).all(|(before, after)| before == after || after == "b"));
}

#[test]
fn an_enrollment_without_a_linked_hub_is_refused() {
    let group = with_keys(EnrollmentKind::Group, "g", 1, json!({"iotHubs": ["unknown"]}));
    let refusal = Hubs { own: "own", linked: &[] }.list_candidates(&group, None).unwrap_err();
    assert_eq!(refusal.cause, RefusalCause::NoHub);
}

#[test]
fn devices_that_retry_as_told_are_refused_only_once() {
    let mut throttle = Throttle::default();
    let turns: Vec<_> = (0..5000).map(|_| throttle.admit("g", Duration::ZERO, 100)).collect();
    assert_eq!(turns.iter().flatten().count(), 201);
    for seconds in turns.into_iter().filter_map(Result::err) {
        assert!(throttle.admit("g", Duration::from_secs(seconds.into()), 100).is_ok(), "{seconds}");
    }
}

#[test]
fn retries_stay_within_the_range_of_the_sdks() {
    let mut throttle = Throttle::default();
    let retries = (0..10_000).filter_map(|_| throttle.admit("g", Duration::ZERO, 10).err());
    let retries: Vec<u32> = retries.collect();
    assert_eq!((retries.iter().min(), retries.iter().max()), (Some(&3), Some(&300)));
}

#[test]
fn a_flood_of_one_group_leaves_half_of_the_rate_to_another() {
    let mut throttle = Throttle::default();
    let mut admitted = 0;
    for now in (0..60_000).map(Duration::from_millis) {
        admitted += usize::from(throttle.admit("flood", now, 100).is_ok());
        if now.as_millis() % 20 == 0 {
            assert_eq!(throttle.admit("other", now, 100), Ok(Duration::ZERO), "{now:?}");
        }
    }
    assert!((3000..3200).contains(&admitted), "{admitted}");
}

#[test]
fn a_group_without_a_limit_leaves_registrations_for_others() {
    for (json, expected) in [(json!({}), 900), (json!({"maxDevices": 1000}), 1000)] {
        let group = with_keys(EnrollmentKind::Group, "g", 1, json);
        assert_eq!(group.registrations_max(1000), expected);
    }
}
