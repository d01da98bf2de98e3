//! Random configurations that target a twin or stop doing so, while other clients also change the twin.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::time::UnixMs;
use crate::twin::merge::merge;

fn name() -> impl Strategy<Value = String> {
    prop_oneof!["a", "b", "c"].prop_map(|name| name.to_owned())
}

fn path() -> impl Strategy<Value = DesiredPath> {
    vec(name(), 1..4).prop_map(|names| DesiredPath::parse(&names.join(".")).unwrap())
}

/// The settings of a configuration, without overlapping paths.
fn settings() -> impl Strategy<Value = Settings> {
    let value =
        prop_oneof![(0..4_u8).prop_map(|n| json!(n)), Just(json!({})), Just(json!([{"x": null}])),];
    vec((path(), value), 0..6).prop_map(|pairs| {
        let mut values: BTreeMap<DesiredPath, Value> = BTreeMap::new();
        for (path, value) in pairs {
            let meets = |other: &DesiredPath| {
                *other == path || other.is_below(&path) || path.is_below(other)
            };
            if !values.keys().any(meets) {
                values.insert(path, value);
            }
        }
        Settings { values, ..Settings::default() }
    })
}

#[derive(Clone, Debug)]
struct Step {
    /// The configurations that target the twin.
    targeting: Vec<bool>,
    /// A change by another client.
    change: Option<(DesiredPath, Value)>,
}

fn step() -> impl Strategy<Value = Step> {
    let value = prop_oneof![Just(Value::Null), Just(json!({})), (9..12_u8).prop_map(|n| json!(n))];
    (vec(any::<bool>(), 4), proptest::option::of((path(), value)))
        .prop_map(|(targeting, change)| Step { targeting, change })
}

type Configured = (u32, u64, Settings);

fn contenders<'a>(
    configured: &'a [Configured],
    ids: &'a [ConfigurationId],
    step: &Step,
) -> Vec<ApplicableConfiguration<'a>> {
    let all = configured.iter().zip(ids).zip(&step.targeting);
    all.filter(|(_, targets)| **targets)
        .map(|(((priority, created, settings), id), _)| ApplicableConfiguration {
            id,
            priority: *priority,
            created: UnixMs(*created),
            settings,
            role: resolve::Role::Configuration,
            restores: false,
            is_stopped: false,
        })
        .collect()
}

fn ids() -> Vec<ConfigurationId> {
    (0..4).map(|n| id(&format!("c{n}"))).collect()
}

/// Applies the configurations, and checks the invariants.
fn check(
    contenders: &[ApplicableConfiguration<'_>],
    assigned: &mut Assignments,
    desired: &mut Object,
) -> Result<(), TestCaseError> {
    let before = desired.clone();
    let all = Contenders { list: contenders.to_vec(), has_base: false };
    let done = resolve(&all, assigned, desired);
    if let Some(ConfigurationUpdate { patch, assigned: now }) = done {
        merge(desired, patch);
        *assigned = now;
    } else {
        prop_assert_eq!(&before, &*desired);
    }
    prop_assert_eq!(resolve(&all, assigned, desired), None, "the second call changes nothing");

    let named: Vec<_> = assigned.0.keys().collect();
    let mut expected: Vec<_> = contenders.iter().map(|one| one.id).collect();
    expected.sort();
    prop_assert_eq!(named, expected, "exactly the configurations that target the twin");

    let mut owned: Vec<&DesiredPath> = assigned.0.values().flat_map(|one| &one.owned).collect();
    owned.sort();
    for pair in owned.windows(2) {
        prop_assert!(pair[0] != pair[1] && !pair[1].is_below(pair[0]), "overlapping: {:?}", pair);
    }
    for one in contenders {
        let own = &assigned.0[one.id].owned;
        for (path, value) in &one.settings.values {
            let is = path.get(desired);
            if own.contains(path) {
                match value {
                    Value::Object(_) => prop_assert!(is.is_some_and(Value::is_object)),
                    value => prop_assert_eq!(is, Some(value), "{} of {}", path, one.id),
                }
                continue;
            }
            // A setting is only missing if a configuration that goes first has an overlapping one.
            let beats = |other: &&ApplicableConfiguration<'_>| {
                let rank = |c: &ApplicableConfiguration<'_>| {
                    (c.priority, c.created, std::cmp::Reverse(c.id.clone()))
                };
                let meets = |p: &DesiredPath| p == path || p.is_below(path) || path.is_below(p);
                rank(other) > rank(one) && assigned.0[other.id].owned.iter().any(meets)
            };
            prop_assert!(
                contenders.iter().any(|other| beats(&other)),
                "{} of {} lost",
                path,
                one.id
            );
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn every_setting_is_applied_or_overridden(
        configured in vec((0..3_u32, 0..3_u64, settings()), 4),
        steps in vec(step(), 1..8),
    ) {
        let ids = ids();
        let mut assigned = Assignments::default();
        let mut desired = Object::new();
        for step in &steps {
            if let Some((path, value)) = &step.change {
                let mut patch = Object::new();
                path.set(&mut patch, value.clone());
                merge(&mut desired, patch);
            }
            check(&contenders(&configured, &ids, step), &mut assigned, &mut desired)?;
        }
    }

    #[test]
    fn twin_is_restored_when_no_configuration_is_left(
        configured in vec((0..3_u32, 0..3_u64, settings()), 4),
        steps in vec(step(), 1..8),
        own in path(),
    ) {
        let ids = ids();
        let mut desired = object(json!({"own": {}}));
        // At a path that no configuration sets.
        DesiredPath::parse(&format!("own.{own}")).unwrap().set(&mut desired, json!(7));
        let before = desired.clone();
        let mut assigned = Assignments::default();
        for step in &steps {
            check(&contenders(&configured, &ids, step), &mut assigned, &mut desired)?;
        }
        check(&[], &mut assigned, &mut desired)?;
        prop_assert_eq!(desired, before);
        prop_assert!(assigned.is_empty());
    }
}
