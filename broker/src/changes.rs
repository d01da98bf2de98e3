//! The last changes of the hub that this node has received, for the console. Like metrics, they belong to the process. The
//! audit log has all of them.

use std::collections::VecDeque;

use ironhub_domain::console::Person;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::clock;

/// Number of changes that a node keeps, and that the status shows.
pub(crate) const CHANGES_MAX: usize = 20;

static CHANGES: Mutex<VecDeque<Value>> = Mutex::new(VecDeque::new());

/// `person` is known only for people who have signed in with OpenID Connect.
pub(crate) fn record(operation: &str, ids: &str, policy: &str, person: Option<&Person>) {
    let time = clock::now().iso8601();
    let mut changes = CHANGES.lock();
    changes.push_front(json!({
        "time": time, "operation": operation, "ids": ids, "policy": policy,
        "person": person.map(|it| &it.name), "subject": person.map(|it| &it.subject),
    }));
    changes.truncate(CHANGES_MAX);
}

/// The newest change comes first.
pub(crate) fn read() -> Vec<Value> {
    CHANGES.lock().iter().cloned().collect()
}
