//! Applies commands to records in memory.

mod authorities;
mod c2d;
mod documents;
mod jobs;
mod memory;
mod modules;
mod presence;
mod put_with_twin;
mod session_upload;
mod streams;
mod twins;

use self::memory::Memory;
use crate::HubError;
use crate::auth::PolicySet;
use crate::device::DeviceStatus::{self, Disabled, Enabled};
use crate::ids::{DeviceId, IdentityId};
use crate::limits::CONSUMER_GROUPS_MAX;
use crate::partition::{Command, ConsumerGroup, HubInfo, Outcome, Records, apply};
use crate::registry::{DeviceRequest, IfMatch, PutDevice, PutMode};
use crate::test_values::{device_id, fresh, identity, module_id};
use crate::time::UnixMs;

fn run(command: Command, records: &mut Memory) -> Outcome {
    let Ok(outcome) = apply(command, records);
    outcome
}

/// Creates the device or changes its status, at the time `n`.
fn put_device(id: &str, status: DeviceStatus, n: u64) -> Command {
    let request = DeviceRequest { status, ..DeviceRequest::new(device_id(id)) };
    let mode = PutMode::CreateOrUpdate(IfMatch::Any);
    Command::PutDevice(Box::new(PutDevice { mode, request, fresh: fresh(n) }))
}

/// An enabled device `d`, which was created at the time 1.
fn with_device() -> Memory {
    let mut records = Memory::default();
    assert!(matches!(run(put_device("d", Enabled, 1), &mut records), Outcome::Device(_)));
    records
}

/// Like [`with_device`], and a module `m` that was created at the time `n`.
fn with_module(n: u64) -> Memory {
    let mut records = with_device();
    assert!(matches!(run(modules::create("d", "m", n), &mut records), Outcome::Module(_)));
    records
}

#[test]
fn hub_properties_and_first_policies_are_written_once() {
    let mut records = Memory::default();
    let hub = |name: &str| HubInfo {
        name: name.into(),
        entity: "events".into(),
        partitions: 4,
        created: UnixMs(1),
    };
    for name in ["first", "second"] {
        assert_eq!(run(Command::PutHub(hub(name)), &mut records), Outcome::Done);
        let policies = PolicySet::defaults(|| name.to_owned());
        assert_eq!(run(Command::PutPolicies(policies), &mut records), Outcome::Done);
    }
    assert_eq!(records.hub, Some(hub("first")));
    assert_eq!(records.policies, Some(PolicySet::defaults(|| "first".to_owned())));
}

#[test]
fn consumer_groups_are_case_insensitive_and_limited() {
    let mut records = Memory::default();
    let group = |name: &str| ConsumerGroup { name: name.into(), created: UnixMs(1) };
    let put = |name: &str| Command::PutConsumerGroup(group(name));
    for name in ["One", "one", "$default", "two-2._"] {
        assert_eq!(run(put(name), &mut records), Outcome::Done, "{name}");
    }
    assert_eq!(records.groups, [group("One"), group("two-2._")]);
    for name in ["", "$x", "-a", "a/b", &"n".repeat(51)] {
        assert!(matches!(run(put(name), &mut records), Outcome::Refused(_)), "{name}");
    }
    let delete = |name: &str| Command::DeleteConsumerGroup(name.into());
    assert_eq!(run(delete("ONE"), &mut records), Outcome::Done);
    for name in ["ONE", "$Default"] {
        assert!(matches!(run(delete(name), &mut records), Outcome::Refused(_)), "{name}");
    }
    for n in records.groups.len() + 1..CONSUMER_GROUPS_MAX {
        assert_eq!(run(put(&format!("g{n}")), &mut records), Outcome::Done, "{n}");
    }
    assert!(matches!(run(put("one-more"), &mut records), Outcome::Refused(_)));
}
