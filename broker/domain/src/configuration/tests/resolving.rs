use serde_json::{Value, json};

use super::*;
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::time::UnixMs;
use crate::twin::merge::merge;

/// A configuration that sets these desired properties on devices.
fn sets(name: &str, priority: u32, created: u64, desired: Value) -> PreparedConfiguration {
    let desired = object(desired).into_iter();
    let paths: Object =
        desired.map(|(key, value)| (format!("properties.desired.{key}"), value)).collect();
    let content = Content::parse(object(json!({"deviceContent": paths}))).unwrap();
    PreparedConfiguration::new(id(name), priority, UnixMs(created), &content, false)
}

/// The twin of a device.
#[derive(Debug)]
struct Device {
    desired: Object,
    assigned: Assignments,
}

impl Device {
    fn new(desired: Value) -> Self {
        Self { desired: object(desired), assigned: Assignments::default() }
    }

    /// Applies these configurations. Returns the patch if the twin has changed.
    fn apply(&mut self, configurations: &[&PreparedConfiguration]) -> Option<Value> {
        self.apply_to(&DeviceId::new("d1").unwrap().into(), configurations)
    }

    fn apply_to(
        &mut self,
        identity: &IdentityId,
        configurations: &[&PreparedConfiguration],
    ) -> Option<Value> {
        self.assigned.forget_rolled_back(configurations.iter().copied());
        let targeting =
            Vec::from_iter(configurations.iter().copied().filter(|one| !one.is_rolled_back));
        let contenders = Contenders::new(&targeting, identity, true);
        let ConfigurationUpdate { patch, assigned } =
            resolve(&contenders, &self.assigned, &self.desired)?;
        merge(&mut self.desired, patch.clone());
        self.assigned = assigned;
        let again = resolve(&contenders, &self.assigned, &self.desired);
        assert_eq!(again, None, "the second call changes nothing");
        Some(patch.into())
    }

    #[track_caller]
    fn check(&self, desired: Value, assigned: &[(&str, &str, &[&str])]) {
        assert_eq!(Value::from(self.desired.clone()), desired);
        let is: Vec<_> = self.assigned.0.iter().collect();
        assert_eq!(is.len(), assigned.len(), "{is:?}");
        for ((id, one), (name, status, owned)) in is.into_iter().zip(assigned) {
            let paths: Vec<_> = one.owned.iter().map(DesiredPath::as_str).collect();
            assert_eq!((id.as_str(), one.status.as_str(), &paths[..]), (*name, *status, *owned));
        }
    }
}

#[test]
fn settings_are_added_and_removed_with_the_target_condition() {
    let chiller = sets("chiller", 1, 1, json!({"chiller": {"t": 66, "p": [1]}}));
    let mut device = Device::new(json!({"chiller": {"own": 1}, "other": 2}));
    let patch = device.apply(&[&chiller]);
    assert_eq!(patch, Some(json!({"chiller": {"t": 66, "p": [1]}})));
    let after = json!({"chiller": {"own": 1, "t": 66, "p": [1]}, "other": 2});
    device.check(after, &[("chiller", "Applied", &["chiller.p", "chiller.t"])]);
    assert_eq!(device.assigned.json(), json!({"chiller": {"status": "Applied"}}));
    let patch = device.apply(&[]);
    assert_eq!(patch, Some(json!({"chiller": {"t": null, "p": null}})));
    device.check(json!({"chiller": {"own": 1}, "other": 2}), &[]);
    assert_eq!(device.apply(&[]), None);
}

#[test]
fn highest_priority_wins_at_each_path() {
    let low = sets("low", 1, 9, json!({"a": 1, "b": 1, "c": 1}));
    let old = sets("old", 5, 1, json!({"a": 2, "b": 2}));
    let new = sets("new", 5, 2, json!({"a": 3}));
    let mut device = Device::new(json!({}));
    for order in [[&low, &old, &new], [&new, &old, &low], [&old, &new, &low]] {
        device.apply(&order);
        device.check(
            json!({"a": 3, "b": 2, "c": 1}),
            &[("low", "Applied", &["c"]), ("new", "Applied", &["a"]), ("old", "Applied", &["b"])],
        );
    }
    device.apply(&[&low, &old]);
    device.check(
        json!({"a": 2, "b": 2, "c": 1}),
        &[("low", "Applied", &["c"]), ("old", "Applied", &["a", "b"])],
    );
    device.apply(&[&low]);
    device.check(json!({"a": 1, "b": 1, "c": 1}), &[("low", "Applied", &["a", "b", "c"])]);
    let twin = [sets("b", 1, 1, json!({"x": "b"})), sets("a", 1, 1, json!({"x": "a"}))];
    device.apply(&[&twin[0], &twin[1]]);
    device.check(json!({"x": "a"}), &[("a", "Applied", &["x"]), ("b", "Targeted", &[])]);
}

#[test]
fn configuration_without_winning_setting_is_targeted() {
    let high = sets("high", 2, 1, json!({"a": 1}));
    let low = sets("low", 1, 1, json!({"a": 2}));
    let nothing = sets("nothing", 0, 1, json!({}));
    let mut device = Device::new(json!({}));
    device.apply(&[&high, &low, &nothing]);
    device.check(
        json!({"a": 1}),
        &[("high", "Applied", &["a"]), ("low", "Targeted", &[]), ("nothing", "Applied", &[])],
    );
    // The value stays the same, but another configuration owns it now, which has to be stored.
    let same = sets("low", 1, 1, json!({"a": 1}));
    assert_eq!(device.apply(&[&same]), Some(json!({})));
    device.check(json!({"a": 1}), &[("low", "Applied", &["a"])]);
}

#[test]
fn overlapping_paths_conflict() {
    let whole = |priority| sets("whole", priority, 1, json!({"a": 5}));
    let part = |priority| sets("part", priority, 1, json!({"a": {"b": 1}, "c": 1}));
    let mut device = Device::new(json!({}));
    device.apply(&[&whole(2), &part(1)]);
    device.check(
        json!({"a": 5, "c": 1}),
        &[("part", "Applied", &["c"]), ("whole", "Applied", &["a"])],
    );
    device.apply(&[&whole(1), &part(2)]);
    device.check(
        json!({"a": {"b": 1}, "c": 1}),
        &[("part", "Applied", &["a.b", "c"]), ("whole", "Targeted", &[])],
    );
    device.apply(&[&whole(3), &part(2)]);
    device.check(
        json!({"a": 5, "c": 1}),
        &[("part", "Applied", &["c"]), ("whole", "Applied", &["a"])],
    );
    let empty = sets("empty", 9, 1, json!({"a": {}}));
    device.apply(&[&part(2)]);
    assert_eq!(device.apply(&[&empty]), Some(json!({"a": {"b": null}, "c": null})));
    device.check(json!({"a": {}}), &[("empty", "Applied", &["a"])]);
    device.apply(&[]);
    device.check(json!({}), &[]);
}

#[test]
fn changed_settings_are_restored() {
    let config = sets("c", 1, 1, json!({"a": {"b": 1, "c": {"d": 2}}, "e": [1]}));
    let set = json!({"a": {"b": 1, "c": {"d": 2}}, "e": [1]});
    for (change, patch) in [
        (json!({"a": {"b": 9}}), json!({"a": {"b": 1}})),
        (json!({"a": {"b": null}}), json!({"a": {"b": 1}})),
        (json!({"a": null}), json!({"a": {"b": 1, "c": {"d": 2}}})),
        (json!({"a": {"c": 7}}), json!({"a": {"c": {"d": 2}}})),
        (json!({"a": {"b": {"x": 1}}}), json!({"a": {"b": 1}})),
        (json!({"e": [1, 2]}), json!({"e": [1]})),
        (json!({"e": null}), json!({"e": [1]})),
    ] {
        let mut device = Device::new(json!({}));
        device.apply(&[&config]);
        merge(&mut device.desired, object(change.clone()));
        assert_eq!(device.apply(&[&config]), Some(patch), "{change}");
        assert_eq!(Value::from(device.desired), set, "{change}");
    }
    let mut device = Device::new(json!({}));
    device.apply(&[&config]);
    merge(&mut device.desired, object(json!({"a": {"own": 1}, "mine": 2})));
    assert_eq!(device.apply(&[&config]), None, "other properties stay unchanged");
}

#[test]
fn removed_settings_are_deleted_from_the_twin() {
    let mut device = Device::new(json!({"own": 1}));
    device.apply(&[&sets("c", 1, 1, json!({"a": {"b": 1, "c": 2}, "d": 3}))]);
    device.apply(&[&sets("c", 1, 1, json!({"a": {"b": 1}, "e": 4}))]);
    device.check(json!({"own": 1, "a": {"b": 1}, "e": 4}), &[("c", "Applied", &["a.b", "e"])]);
}

#[test]
fn empty_objects_are_removed() {
    let deep = sets("deep", 1, 1, json!({"a": {"b": {"c": {"d": 1}}}}));
    for (before, after) in [
        (json!({}), json!({})),
        (json!({"a": {"own": 1}}), json!({"a": {"own": 1}})),
        (json!({"a": {"b": {"own": {}}}}), json!({"a": {"b": {"own": {}}}})),
    ] {
        let mut device = Device::new(before);
        device.apply(&[&deep]);
        device.apply(&[]);
        device.check(after, &[]);
    }
}

/// A deployment with this content for the module `m` and the runtime.
fn deploys(name: &str, priority: u32, content: Value) -> PreparedConfiguration {
    let content = object(json!({"modulesContent": {"m": content, "$edgeAgent": content}}));
    PreparedConfiguration::new(
        id(name),
        priority,
        UnixMs(1),
        &Content::parse(content).unwrap(),
        false,
    )
}

fn module(name: &str) -> IdentityId {
    IdentityId::module(DeviceId::new("d1").unwrap(), ModuleId::new(name).unwrap())
}

#[test]
fn layered_settings_are_added_to_one_base_deployment() {
    let configurations = [
        deploys("base", 2, json!({"properties.desired": {"x": 1, "y": {"z": 1}}})),
        deploys("lower", 1, json!({"properties.desired": {"only": 1}})),
        deploys("empty", 1, json!({"properties.desired": {}})),
        deploys("layer", 3, json!({"properties.desired.y.w": 2, "properties.desired.x": 3})),
    ];
    let resolved = |identity: &IdentityId| {
        let contenders = Contenders::new(&configurations.each_ref(), identity, true);
        resolve(&contenders, &Assignments::default(), &Object::new())
    };
    let done = resolved(&module("m")).unwrap();
    assert_eq!(Value::from(done.patch), json!({"x": 3, "y": {"z": 1, "w": 2}}));
    let status = |name: &str| done.assigned.status(name).unwrap().as_str();
    let statuses = ["base", "layer", "lower", "empty"].map(status);
    assert_eq!(statuses, ["Applied", "Applied", "Targeted", "Targeted"]);
    assert_eq!(resolved(&module("other")), None, "no content for this module");
    let of_device = resolved(&DeviceId::new("d1").unwrap().into()).unwrap();
    assert!(of_device.patch.is_empty(), "the device has assignments, but no settings");
    let status = |name: &str| of_device.assigned.status(name).unwrap().as_str();
    assert_eq!(["base", "layer", "lower", "empty"].map(status), statuses);
}

#[test]
fn values_of_the_last_deployment_stay_until_another_one_replaces_everything() {
    let one =
        deploys("one", 1, json!({"properties.desired": {"modules": {"a": {"v": 1}}, "r": 1}}));
    let two = deploys("two", 2, json!({"properties.desired": {"modules": {"b": {"v": 1}}}}));
    let mut agent = Device::new(json!({"modules": {"old": {"v": 1}}, "own": 1}));
    let patch = agent.apply_to(&module("m"), &[&one]);
    let expected = json!({"modules": {"old": null, "a": {"v": 1}}, "r": 1, "own": null});
    assert_eq!(patch, Some(expected));
    // A service may add properties afterwards.
    merge(&mut agent.desired, object(json!({"own": 2})));
    assert_eq!(agent.apply_to(&module("m"), &[&one]), None);
    assert_eq!(agent.apply_to(&module("m"), &[]), Some(json!({})));
    agent.check(json!({"modules": {"a": {"v": 1}}, "r": 1, "own": 2}), &[]);
    agent.apply_to(&module("m"), &[&two]);
    agent.check(json!({"modules": {"b": {"v": 1}}}), &[("two", "Applied", &["modules.b.v"])]);
    agent.apply_to(&module("m"), &[&one, &two]);
    agent.apply_to(&module("m"), &[&one]);
    agent.check(
        json!({"modules": {"a": {"v": 1}}, "r": 1}),
        &[("one", "Applied", &["modules.a.v", "r"])],
    );
    let changed = deploys("one", 1, json!({"properties.desired": {"modules": {"c": {}}}}));
    agent.apply_to(&module("m"), &[&changed]);
    agent.check(json!({"modules": {"c": {}}}), &[("one", "Applied", &["modules.c"])]);
}

#[test]
fn layers_are_removed_only_while_a_base_deployment_applies() {
    let base = deploys("base", 1, json!({"properties.desired": {"modules": {"a": {"v": 1}}}}));
    let layer = deploys("layer", 2, json!({"properties.desired.modules.a.v": 2}));
    let added = deploys("added", 2, json!({"properties.desired.modules.b": {"v": 1}}));
    let mut agent = Device::new(json!({}));
    let whole = json!({"modules": {"a": {"v": 2}, "b": {"v": 1}}});
    agent.apply_to(&module("$edgeAgent"), &[&base, &layer, &added]);
    assert_eq!(Value::from(agent.desired.clone()), whole);
    agent.apply_to(&module("$edgeAgent"), &[&base]);
    agent.check(json!({"modules": {"a": {"v": 1}}}), &[("base", "Applied", &["modules.a.v"])]);
    // The hub no longer knows the value that the layer replaced, so the gateway would lose the module.
    agent.apply_to(&module("$edgeAgent"), &[&base, &layer, &added]);
    for left in [&[&layer, &added][..], &[&layer], &[]] {
        agent.apply_to(&module("$edgeAgent"), left);
        assert_eq!(Value::from(agent.desired.clone()), whole);
    }
    // A layer needs a deployment.
    agent.apply_to(&module("$edgeAgent"), &[&added]);
    agent.check(whole.clone(), &[("added", "Targeted", &[])]);
    agent.apply_to(&module("$edgeAgent"), &[]);
    agent.check(whole, &[]);
    let mut new = Device::new(json!({}));
    new.apply_to(&module("$edgeAgent"), &[&added]);
    new.check(json!({}), &[("added", "Targeted", &[])]);
    // An earlier version of the hub applied it. The gateway keeps the module.
    let mut earlier = Device::new(json!({}));
    earlier.apply(&[&sets("added", 2, 1, json!({"modules": {"b": {"v": 1}}}))]);
    earlier.apply_to(&module("$edgeAgent"), &[&added]);
    earlier.check(json!({"modules": {"b": {"v": 1}}}), &[("added", "Targeted", &[])]);
}

#[test]
fn unchangeable_twin_keeps_its_settings() {
    let first = sets("first", 1, 1, json!({"a": 1}));
    let second = sets("second", 2, 1, json!({"a": 2}));
    let mut device = Device::new(json!({}));
    device.apply(&[&first]);
    let identity = DeviceId::new("d1").unwrap().into();
    let contenders = Contenders::new(&[&second], &identity, false);
    let wanted = resolve(&contenders, &device.assigned, &device.desired).unwrap().assigned;
    device.assigned = device.assigned.keep_and_target(&wanted);
    device.check(json!({"a": 1}), &[("first", "Applied", &["a"]), ("second", "Targeted", &[])]);
    device.apply(&[&second]);
    device.check(json!({"a": 2}), &[("second", "Applied", &["a"])]);
}

fn sets_with_plan(name: &str, created: u64, desired: Value) -> PreparedConfiguration {
    let mut prepared = sets(name, 0, created, desired);
    prepared.restores = true;
    prepared
}

#[test]
fn a_configuration_with_a_plan_gives_the_earlier_values_back() {
    let shapes = [
        json!({}),
        json!({"fw": 1}),
        json!({"fw": 2}),
        json!({"fw": {"v": 1, "own": 1}}),
        json!({"fw": {"v": 2, "url": {"a": 1}}}),
    ];
    for (before, content) in
        shapes.iter().flat_map(|before| shapes.iter().map(move |content| (before, content)))
    {
        let mut device = Device::new(before.clone());
        device.apply(&[&sets_with_plan("a", 1, content.clone())]);
        device.apply(&[]);
        device.check(before.clone(), &[]);
    }
}

#[test]
fn rollouts_that_follow_each_other_go_back_one_by_one() {
    let [two, three] = [2, 3]
        .map(|version| sets_with_plan(&format!("v{version}"), version, json!({"fw": version})));
    for (remaining, versions) in [(&two, [2, 3, 2, 1]), (&three, [2, 3, 3, 2])] {
        let mut device = Device::new(json!({"fw": 1}));
        let steps: [&[_]; 4] = [&[&two], &[&two, &three], &[remaining], &[]];
        for (configurations, version) in steps.into_iter().zip(versions) {
            device.apply(configurations);
            assert_eq!(device.desired["fw"], version);
        }
    }
}

#[test]
fn a_rollback_does_not_bring_the_values_of_a_halted_rollout_back() {
    let mut halted = sets_with_plan("bad", 1, json!({"fw": 2}));
    halted.is_stopped = true;
    let fix = sets_with_plan("fix", 2, json!({"fw": 3}));
    let mut device = Device::new(json!({"fw": 1}));
    for configurations in [&[&halted][..], &[&halted, &fix], &[&fix], &[]] {
        device.apply(configurations);
    }
    device.check(json!({"fw": 1}), &[]);
}

#[test]
fn no_order_of_rollbacks_brings_the_values_of_one_back() {
    let shapes = [json!({"fw": 1}), json!({"fw": {"v": 1, "own": 1}}), json!({})];
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1]];
    for (before, order) in shapes.iter().flat_map(|shape| orders.map(|order| (shape, order))) {
        let mut all =
            [2, 3, 4].map(|v| sets_with_plan(&format!("v{v}"), v, json!({"fw": {"v": v}})));
        let mut device = Device::new(before.clone());
        for count in 1..=3 {
            device.apply(&all.each_ref()[..count]);
        }
        for index in order {
            all[index].is_rolled_back = true;
            device.apply(&all.each_ref());
        }
        device.check(before.clone(), &[]);
    }
}
