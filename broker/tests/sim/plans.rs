//! Creates, changes and deletes the configurations of a group, and calculates their expected result independently of
//! the hub.

use std::collections::BTreeMap;

use ironhub_domain::configuration::{
    Configuration, ConfigurationId, ConfigurationRequest, ConfigurationUpdate, Contenders, put,
    resolve,
};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::query::{Datum, Row, Step, Target, walk_members};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Twin;
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// Values of the tag that the conditions use.
pub const FLOORS: [u64; 3] = [1, 2, 3];
/// The paths that configurations set. Two of them are in one object.
const PATHS: [[&str; 2]; 3] = [["a", ""], ["b", "c"], ["b", "d"]];
const PLANS: u32 = 4;

/// A configuration with its expected effect.
struct Plan {
    made: Configuration,
    floors: Vec<u64>,
    values: BTreeMap<[&'static str; 2], u64>,
}

/// All configurations of a group.
#[derive(Default)]
pub struct Plans(BTreeMap<u32, Plan>);

/// A twin as a row for conditions.
struct Tags<'a>(&'a Twin);

impl Row for Tags<'_> {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        match path.split_first()? {
            (Step::Name(name), rest) if name == "tags" => walk_members(&self.0.tags, rest),
            _ => None,
        }
    }
}

impl Plans {
    /// Occasionally creates, changes or deletes a configuration.
    pub fn tick(&mut self, now: UnixMs, rng: &mut StdRng) {
        if !rng.random_bool(0.04) {
            return;
        }
        let place = rng.random_range(0..PLANS);
        if rng.random_bool(0.3) {
            self.0.remove(&place);
            return;
        }
        let floors: Vec<_> = FLOORS.into_iter().filter(|_| rng.random_bool(0.5)).collect();
        let mut values: BTreeMap<_, _> = BTreeMap::new();
        for path in PATHS {
            if rng.random_bool(0.6) {
                values.insert(path, rng.random_range(0..1000));
            }
        }
        let dotted = |path: &[&str; 2]| {
            let path: Vec<_> = path.iter().filter(|part| !part.is_empty()).copied().collect();
            format!("properties.desired.{}", path.join("."))
        };
        let content: serde_json::Map<String, Value> =
            values.iter().map(|(path, value)| (dotted(path), (*value).into())).collect();
        // Few priorities, so that some are equal.
        let priority = rng.random_range(1..3);
        let body = json!({
            "targetCondition": format!("tags.floor IN {}", json!(floors)),
            "priority": priority,
            "content": {"deviceContent": content},
        });
        let id = ConfigurationId::new(&format!("plan-{place}")).expect("a good id");
        let request = ConfigurationRequest::parse(id, body.to_string().as_bytes());
        let existing = self.0.get(&place).map(|plan| &plan.made);
        let any = existing.map(|_| &IfMatch::Any);
        let request = request.expect("a good request");
        let made = put(existing, 0, request, any, now).expect("nothing in its way");
        self.0.insert(place, Plan { made, floors, values });
    }

    /// Whether a configuration targets the twin.
    pub fn target(&self, twin: &Twin) -> bool {
        self.targeting(twin).next().is_some()
    }

    /// The update that the hub would apply to the twin.
    pub fn application(&self, id: &DeviceId, twin: &Twin) -> Option<ConfigurationUpdate> {
        let identity = IdentityId::device(id.clone());
        let is_met = |plan: &&Plan| {
            let target = Target::of_configuration(&plan.made.target_condition);
            target.is_ok_and(|target| target.is_met(&Tags(twin)))
        };
        let prepared: Vec<_> =
            self.0.values().filter(is_met).map(|plan| plan.made.prepare()).collect();
        let contenders = Contenders::new(&Vec::from_iter(&prepared), &identity, false);
        resolve(&contenders, &twin.assigned, &twin.desired.values)
    }

    fn targeting(&self, twin: &Twin) -> impl Iterator<Item = &Plan> {
        let floor = twin.tags.get("floor").and_then(Value::as_u64);
        self.0.values().filter(move |plan| floor.is_some_and(|floor| plan.floors.contains(&floor)))
    }

    /// The expected values for a twin with these tags, calculated path by path.
    pub fn expected(&self, twin: &Twin) -> Value {
        let mut expected = json!({});
        for path in PATHS {
            let rivals = self.targeting(twin).filter(|plan| plan.values.contains_key(&path));
            let winner = rivals.max_by_key(|plan| (plan.made.priority, plan.made.created));
            let Some(value) = winner.map(|plan| plan.values[&path]) else { continue };
            match path {
                [name, ""] => expected[name] = value.into(),
                [name, inner] => expected[name][inner] = value.into(),
            }
        }
        expected
    }
}
