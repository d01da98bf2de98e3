use serde_json::json;

use super::*;
use crate::configuration::rollout::*;
use crate::configuration::tracker::Tracker;
use crate::registry::IfMatch;
use crate::time::UnixMs;
use crate::twin::merge::merge;

/// Creates or updates a rollout with three stages. `patch` changes its request.
fn put_rollout(existing: Option<&Configuration>, patch: Value) -> Result<Configuration, HubError> {
    let content = json!({"deviceContent": {"properties.desired.fw": 2}});
    let mut body = object(
        json!({"targetCondition": "*", "content": content, "plan": {"stages": [1, 10, 100]}}),
    );
    merge(&mut body, object(patch));
    let request = ConfigurationRequest::parse(id("fw"), json!(body).to_string().as_bytes())?;
    let rollout = put(existing, 0, request, existing.map(|_| &IfMatch::Any), UnixMs(0))?;
    Tracker::new(&rollout).map(|_| rollout)
}

/// Takes the next step with these done, pending, failed and waiting devices.
fn step(
    rollout: &mut Configuration,
    [done, pending, failed, waiting]: [u64; 4],
    seconds: u64,
) -> (&'static str, usize) {
    let counts = RolloutCounts { done, pending, failed, waiting, overridden: 0 };
    let (progress, now) = (rollout.progress(), UnixMs(seconds * 1000));
    let next = match rollout.plan.as_ref().unwrap().decide(&progress, &counts, now) {
        Step::Change(progress) => progress,
        Step::BeginStage { devices, .. } => progress.begin_stage(devices, now),
    };
    rollout.progress = Some(next);
    (next.state.text(), next.stage)
}

#[test]
fn a_stage_waits_for_its_devices_and_then_for_its_delay() {
    let mut rollout = put_rollout(None, json!({"plan": {"waitSeconds": 60}})).unwrap();
    for (counts, seconds, expected) in [
        ([0, 0, 0, 0], 0, ("running", 0)),
        ([0, 0, 0, 200], 1, ("running", 1)),
        ([0, 0, 0, 198], 400, ("running", 1)),
        ([1, 1, 0, 198], 500, ("running", 1)),
        ([2, 0, 0, 198], 600, ("running", 1)),
        ([2, 0, 0, 198], 660, ("running", 2)),
        ([19, 0, 1, 180], 700, ("running", 2)),
        ([19, 0, 1, 180], 760, ("running", 3)),
        ([190, 9, 1, 0], 800, ("running", 3)),
        ([190, 9, 1, 0], 860, ("completed", 3)),
    ] {
        assert_eq!(step(&mut rollout, counts, seconds), expected, "at {seconds}");
    }
}

#[test]
fn after_a_halt_only_new_failures_count() {
    let mut rollout = put_rollout(None, json!({})).unwrap();
    step(&mut rollout, [0, 0, 0, 200], 0);
    assert_eq!(step(&mut rollout, [0, 1, 1, 198], 1), ("halted", 1));
    assert!(refused(rollout.act(RolloutAction::Advance, UnixMs(0))).contains("is halted"));
    rollout.act(RolloutAction::Resume, UnixMs(0)).unwrap();
    assert_eq!(step(&mut rollout, [0, 1, 1, 198], 2), ("running", 1));
    assert_eq!(step(&mut rollout, [1, 0, 1, 198], 3), ("running", 2));
    assert_eq!(step(&mut rollout, [1, 16, 3, 180], 4), ("halted", 2));
}

#[test]
fn no_request_gets_around_the_stages() {
    let mut running = put_rollout(None, json!({})).unwrap();
    step(&mut running, [0, 0, 0, 200], 0);
    for (patch, error) in [
        (json!({"plan": {"stages": [1, 10]}}), "end with 100"),
        (json!({"plan": {"stages": [0, 100]}}), "increasing"),
        (json!({"plan": {"stages": [100]}}), "have begun"),
        (json!({"plan": {"stage": [1]}}), "unknown field"),
        (json!({"plan": {"failedWhen": "reported.error = 1"}}), "no member reported"),
        (json!({"stages": [1, 100]}), "member of plan"),
        (json!({"content": {"deviceContent": {"properties.desired.fw": 3}}}), "skip the stages"),
        (json!({"targetCondition": "properties.reported.fw = 1"}), "would leave the rollout"),
        (json!({"targetCondition": "properties.reported.fw.value = 1"}), "would leave the rollout"),
        (json!({"targetCondition": "connectionState = 'Connected'"}), "would leave the rollout"),
    ] {
        let text = refused(put_rollout(Some(&running), patch));
        assert!(text.contains(error), "{text}");
    }
    let of_sdk = put_rollout(Some(&running), json!({"plan": null, "priority": 3})).unwrap();
    assert_eq!((of_sdk.plan, of_sdk.progress), (running.plan, running.progress));
}

#[test]
fn a_stage_keeps_its_share_while_the_targets_grow() {
    let mut rollout = put_rollout(None, json!({})).unwrap();
    rollout.progress = Some(rollout.progress().begin_stage(ALL_POSITIONS / 2, UnixMs(0)));
    for (counts, percent) in [([0, 1, 0, 0], 50), ([0, 5, 0, 5], 1)] {
        step(&mut rollout, counts, 1);
        assert_eq!(rollout.progress().threshold * 100 / ALL_POSITIONS, percent);
    }
}

#[test]
fn an_export_keeps_the_stage_and_gives_other_hubs_no_targets() {
    let mut rollout = put_rollout(None, json!({})).unwrap();
    step(&mut rollout, [0, 0, 0, 200], 1);
    let line = rollout.line();
    let item = ConfigurationItem::parse(line.as_bytes()).unwrap();
    assert_eq!((item.request, item.progress), (rollout.request(), rollout.progress));
    assert_eq!(
        ConfigurationRequest::parse(id("fw"), line.as_bytes()).unwrap().target_condition,
        ""
    );
}

#[test]
fn after_the_last_stage_has_begun_the_targets_can_only_shrink() {
    let mut rollout = put_rollout(None, json!({"targetCondition": "tags.a < 1"})).unwrap();
    rollout.progress = Some(RolloutProgress { stage: 3, ..rollout.progress() });
    for (condition, is_accepted) in [
        ("tags.a < 1", true),
        ("(tags.a < 1) AND (tags.b = 1 OR tags.c = 1)", true),
        ("tags.a < 1 AND tags.b = 1 OR tags.c = 1", false),
        ("tags.a < 10", false),
        ("*", false),
    ] {
        let result = put_rollout(Some(&rollout), json!({"targetCondition": condition}));
        assert_eq!(result.is_ok(), is_accepted, "{condition}");
    }
}

#[test]
fn a_stage_has_vacancies_up_to_its_share_of_the_targets() {
    let rollout = put_rollout(None, json!({})).unwrap();
    let progress = rollout.progress().begin_stage(0, UnixMs(0));
    for (pending, overridden, waiting, expected) in [
        (0, 0, 2, Some(1)),
        (1, 0, 99, None),
        (1, 0, 199, Some(1)),
        (1, 1, 198, None),
        (5, 0, 5, None),
    ] {
        let counts = RolloutCounts { pending, overridden, waiting, ..RolloutCounts::default() };
        let vacancies = rollout.plan.as_ref().unwrap().count_vacancies(&progress, &counts);
        assert_eq!(vacancies.map(|(_, devices)| devices), expected, "{counts:?}");
    }
}
