//! A token for one id is never valid for another, with any characters and encoding.

use proptest::prelude::*;

use crate::HubError;
use crate::auth::{IdSpace, RegisteredIds, Resource};

/// The registered ids.
struct Ids<'a>(&'a [&'a str]);

impl RegisteredIds for Ids<'_> {
    fn has_other(&self, _: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        Ok(self.0.iter().any(|id| id.eq_ignore_ascii_case(text) && *id != except))
    }
}

/// Percent-encodes everything except letters, digits and `keep`.
fn encoded(text: &str, keep: &str) -> String {
    let one = |c: char| {
        if c.is_ascii_alphanumeric() || keep.contains(c) {
            c.to_string()
        } else {
            format!("%{:02X}", u32::from(c))
        }
    };
    text.chars().map(one).collect()
}

/// All forms in which SDKs write the scope of `id` (device-protocols.md 1.3).
fn forms(id: &str) -> Vec<String> {
    let raw = |id: &str| format!("hub.example.net/devices/{id}");
    let mut forms = vec![raw(id)];
    // Python and Go; Node and JavaScript's `encodeURIComponent`; C#.
    for keep in ["-._~", "-._~!'()*", "-._!()*"] {
        forms.extend([
            encoded(&raw(id), keep),
            raw(&encoded(id, keep)),
            encoded(&raw(&encoded(id, keep)), keep),
            // The REST requests of `$edgeHub`.
            encoded(&raw(&encoded(&encoded(id, keep), keep)), keep),
        ]);
    }
    forms
}

fn opens(scope: &str, id: &str, registered: &[&str]) -> bool {
    Resource::parse(scope).covers(&["devices", id], &Ids(registered)).unwrap()
}

#[test]
fn localhost_equals_loopback_address() {
    let is_on = |scope: &str, host: &str| Resource::parse(scope).is_on(host);
    assert!(is_on("127.0.0.1%2Fdevices%2Fd", "localhost"));
    assert!(is_on("sb://localhost/eh", "127.0.0.1:5671"));
    assert!(!is_on("127.0.0.2/devices/d", "localhost"));
    assert!(!is_on("127.0.0.1/devices/d", "hub.example.net"));
}

/// Ids with few different characters, so that one is often the encoding of another.
fn id() -> impl Strategy<Value = String> {
    prop_oneof![
        "[-:.+%_#*?!(),=@$'a-zA-Z0-9]{1,12}",
        "(a|A|b|%|%25|%23|%2523|%3F|%3f|%61|#|\\?|25|23|=|api-version=){1,4}",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn token_is_not_valid_for_other_ids(a in id(), b in id()) {
        prop_assume!(a != b);
        for scope in forms(&a) {
            prop_assert!(!opens(&scope, &b, &[&a, &b]), "{scope} of {a} is valid for {b}");
            let lower = scope.to_ascii_lowercase();
            prop_assert!(!opens(&lower, &b, &[&a, &b]) || b.to_ascii_lowercase() == b,
                "{lower} of {a} is valid for {b}");
        }
    }

    #[test]
    fn token_is_valid_for_its_id(id in id()) {
        for scope in forms(&id) {
            prop_assert!(opens(&scope, &id, &[&id]), "{scope} for {id}");
            prop_assert!(opens(&scope.to_ascii_lowercase(), &id, &[&id]), "{scope} for {id}");
        }
    }
}

#[test]
fn ids_that_look_encoded_are_distinguished() {
    for (own, victim) in [
        ("api-version=1", "victim"),
        ("victim?x", "victim"),
        ("%76ictim", "victim"),
        ("victi%6D", "victim"),
        ("a%23b", "a#b"),
        ("a#b", "a%23b"),
        ("a%2523b", "a%23b"),
    ] {
        for scope in forms(own) {
            assert!(!opens(&scope, victim, &[own, victim]), "{scope}");
        }
    }
    // Also if no such device is registered.
    for scope in ["hub/devices/api-version=1", "hub/devices/victim?x", "hub%2Fdevices%2F%2576ictim"]
    {
        assert!(!opens(scope, "victim", &["victim"]), "{scope}");
    }
}

#[test]
fn ids_can_be_encoded_twice_in_the_scope() {
    let scope = "hub%2Fdevices%2Fa%25252523b";
    let readings = ["a%252523b", "a%2523b", "a%23b"];
    for id in readings {
        assert!(opens(scope, id, &[id]), "{id}");
        for other in readings.into_iter().filter(|other| *other != id) {
            assert!(!opens(scope, id, &[id, other]), "{id} beside {other}");
        }
    }
    assert!(!opens(scope, "a#b", &["a#b"]), "encoded three times");
    // An encoded id can be longer than an id.
    let id = ":".repeat(128);
    assert!(forms(&id).iter().all(|scope| opens(scope, &id, &[&id])));
}

#[test]
fn letter_case_matters_only_if_other_ids_match() {
    let lower = "hub%2fdevices%2fgw1";
    assert!(opens(lower, "GW1", &["GW1", "gw2"]));
    assert!(!opens(lower, "GW1", &["GW1", "Gw1"]));
    assert!(!opens(lower, "GW1", &["GW1", "gw1"]));
    assert!(opens(lower, "gw1", &["GW1", "gw1"]));
}

#[test]
fn module_and_configuration_ids_are_distinguished() {
    let covers = |scope: &str, path: &[&str], registered: &[&str]| {
        Resource::parse(scope).covers(path, &Ids(registered)).unwrap()
    };
    let module = ["devices", "d", "modules", "m?x"];
    assert!(covers("hub/devices/d/modules/m?x", &module, &["d", "m?x"]));
    assert!(covers("hub%2fdevices%2fd%2fmodules%2fm%253fx", &module, &["d", "m?x"]));
    assert!(!covers("hub/devices/d/modules/m", &module, &["d", "m?x"]));
    assert!(!covers("hub/devices/d/modules/m%3Fx", &module, &["d", "m?x", "m%3fx"]));
    assert!(!covers("hub/configurations/A", &["configurations", "a"], &["a", "A"]));
    assert!(covers("hub/twins/a/modules/m", &["twins", "A", "modules", "m"], &["A", "m"]));
}
