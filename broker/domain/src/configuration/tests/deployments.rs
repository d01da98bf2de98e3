use serde_json::{Value, json};

use super::*;
use crate::limits::MODULES_MAX;
use crate::test_values::identity;
use crate::time::UnixMs;
use crate::twin::merge::merge;

fn deploy(name: &str, priority: u32, modules: Value) -> PreparedConfiguration {
    let content = Content::parse(object(json!({"modulesContent": modules}))).unwrap();
    PreparedConfiguration::new(id(name), priority, UnixMs(priority.into()), &content, false)
}

fn base(name: &str, priority: u32, modules: Value, twin: Value) -> PreparedConfiguration {
    let agent = json!({"properties.desired": {"modules": modules}});
    let mut content = json!({"$edgeAgent": agent});
    if !twin.is_null() {
        content["m"] = json!({"properties.desired": twin});
    }
    deploy(name, priority, content)
}

fn layer(name: &str, priority: u32, path: &str, value: Value) -> PreparedConfiguration {
    deploy(name, priority, json!({"$edgeAgent": {format!("properties.desired.{path}"): value}}))
}

/// The twins of a gateway, of `$edgeAgent` and of the module `m`.
#[derive(Default)]
struct Gateway([(Object, Assignments); 3]);

impl Gateway {
    /// Returns the modules of the agent, the twin of `m`, and the deployments that count as applied.
    fn apply(&mut self, deployments: &[&PreparedConfiguration]) -> Value {
        for (name, (desired, assigned)) in ["g", "g/$edgeAgent", "g/m"].iter().zip(&mut self.0) {
            let contenders = Contenders::new(deployments, &identity(name), true);
            if let Some(update) = resolve(&contenders, assigned, desired) {
                merge(desired, update.patch);
                *assigned = update.assigned;
            }
            assert_eq!(resolve(&contenders, assigned, desired), None);
        }
        let [(_, own), (agent, _), (module, _)] = &self.0;
        let applied = own.0.iter().filter(|(_, one)| one.status == AssignmentStatus::Applied);
        json!([agent.get("modules"), module, Vec::from_iter(applied.map(|(id, _)| id.as_str()))])
    }
}

#[test]
fn a_layer_replaces_the_value_at_its_path_and_adds_below_others() {
    let base = base("base", 0, json!({"a": {"image": 0, "env": {"old": 1}}}), Value::Null);
    let low = layer("low", 1, "modules.a", json!({"image": 1, "privileged": true}));
    let high = layer("high", 2, "modules.a", json!({"image": 2}));
    let env = layer("env", 3, "modules.a.env.new", json!(1));
    let mut gateway = Gateway::default();
    for (deployments, module, applied) in [
        (&[&base, &low][..], json!({"image": 1, "privileged": true}), json!(["base", "low"])),
        (&[&base, &low, &high], json!({"image": 2}), json!(["base", "high"])),
        (
            &[&base, &high, &env],
            json!({"image": 2, "env": {"new": 1}}),
            json!(["base", "env", "high"]),
        ),
        (&[&base, &env], json!({"image": 0, "env": {"old": 1, "new": 1}}), json!(["base", "env"])),
    ] {
        assert_eq!(gateway.apply(deployments), json!([{"a": module}, {}, applied]));
    }
}

#[test]
fn only_the_highest_base_and_the_layers_above_it_apply() {
    let low = base("low", 1, json!({"a": 1}), json!({"simulate": true}));
    let high = base("high", 5, json!({"a": 2}), Value::Null);
    let [below, equal, above] =
        [2, 5, 6].map(|n| layer(&format!("l{n}"), n, &format!("modules.m{n}"), json!(n)));
    let mut gateway = Gateway::default();
    assert_eq!(gateway.apply(&[&above]), json!([null, {}, []]));
    let first = json!([{"a": 1, "m2": 2}, {"simulate": true}, ["l2", "low"]]);
    assert_eq!(gateway.apply(&[&low, &below]), first);
    let all = gateway.apply(&[&low, &below, &high, &equal, &above]);
    assert_eq!(all, json!([{"a": 2, "m6": 6}, {}, ["high", "l6"]]));
}

#[test]
fn a_layer_with_a_whole_twin_replaces_those_below_it_until_it_ends() {
    let base = base("base", 0, json!({}), json!({"base": 1}));
    let added = deploy("added", 1, json!({"m": {"properties.desired.added": 1}}));
    let whole = deploy("whole", 2, json!({"m": {"properties.desired": {"whole": 1}}}));
    let mut gateway = Gateway::default();
    assert_eq!(gateway.apply(&[&base, &added, &whole])[1], json!({"whole": 1}));
    assert_eq!(gateway.apply(&[&base, &added])[1], json!({"base": 1, "added": 1}));
    assert_eq!(gateway.apply(&[&added])[1], json!({"base": 1, "added": 1}));
}

#[test]
fn a_layer_that_exceeds_the_limit_of_modules_does_not_apply() {
    let modules: Object = (1..MODULES_MAX).map(|n| (format!("m{n}"), json!(n))).collect();
    let base = base("base", 0, modules.into(), Value::Null);
    let [fits, extra, same] = [(1, "last"), (2, "extra"), (3, "m1")]
        .map(|(priority, name)| layer(name, priority, &format!("modules.{name}"), json!(0)));
    let result = Gateway::default().apply(&[&base, &fits, &extra, &same]);
    assert_eq!(result[2], json!(["base", "last", "m1"]));
}

#[test]
fn assignments_of_version_0_2_cause_no_patch_if_the_result_is_the_same() {
    let base = base("base", 0, json!({"a": {"image": 1}}), Value::Null);
    let added = layer("added", 1, "modules.b", json!({"image": 1}));
    let mut gateway = Gateway::default();
    gateway.apply(&[&base, &added]);
    let (desired, assigned) = &mut gateway.0[1];
    assigned.0.get_mut(&id("added")).unwrap().stays = false;
    desired.insert("own".into(), 1.into());
    let contenders = Contenders::new(&[&base, &added], &identity("g/$edgeAgent"), true);
    assert_eq!(resolve(&contenders, assigned, desired).unwrap().patch, Object::new());
}
