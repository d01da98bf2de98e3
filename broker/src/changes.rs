//! The last changes of the hub that this node has received, for the console. Like metrics, they belong to the process. The
//! audit log has all of them.

use std::collections::VecDeque;

use ironhub_api::replies::status::HubChange;
use ironhub_domain::console::Person;
use parking_lot::Mutex;

use crate::clock;

/// Number of changes that a node keeps, and that the status shows.
pub(crate) const CHANGES_MAX: usize = 20;

static CHANGES: Mutex<VecDeque<HubChange>> = Mutex::new(VecDeque::new());

/// `person` is known only for people who have signed in with OpenID Connect.
pub(crate) fn record(operation: &str, ids: &str, policy: &str, person: Option<&Person>) {
    let mut changes = CHANGES.lock();
    changes.push_front(HubChange {
        time: clock::now(),
        operation: operation.into(),
        ids: ids.into(),
        policy: policy.into(),
        person: person.map(|person| person.name.clone()),
        subject: person.map(|person| person.subject.clone()),
    });
    changes.truncate(CHANGES_MAX);
}

/// The newest change comes first.
pub(crate) fn read() -> Vec<HubChange> {
    CHANGES.lock().iter().cloned().collect()
}
