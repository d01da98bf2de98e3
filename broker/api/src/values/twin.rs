//! Twins. Their content is encoded as JSON, which preserves the notation of numbers.

use ironhub_domain::configuration::{Assignment, AssignmentStatus, Assignments};
use ironhub_domain::limits::TwinLimits;
use ironhub_domain::twin::{
    DeletedKeys, DesiredNotice, Metadata, Object, PatchNumber, RecentPatches, Section,
    SectionChange, Stamp, Twin, TwinUpdate, Unconfirmed,
};

use super::identity::parse_path;
use crate::wire::{
    Delimited, Fields, Format, Inline, Keyed, Malformed, Message, OmitDefault, Payload, Required,
    Schema, Value, write_message,
};

impl Value for Object {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        write_message(number, out, |out| self.write_content(out));
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        serde_json::from_slice(payload.slice()?).map_err(Malformed::new)
    }

    fn describe(_: &mut Schema) -> String {
        "json".to_owned()
    }
}

impl Delimited for Object {
    fn write_content(&self, out: &mut Vec<u8>) {
        // Serializing cannot fail: keys are texts, and all numbers come from JSON.
        let _ = serde_json::to_writer(out, self);
    }
}

message!(Stamp { 1 updated, 2 version });
// Field 1 is the name of a member.
message!(Metadata { 2 stamp as Inline, 4 members as Keyed });
message!(Section { 1 version, 2 values, 3 metadata });
message!(Twin {
    1 version, 2 etag_counter, 3 tags, 4 desired as Required, 5 reported as Required,
    6 desired_seen, 7 assigned as Inline, 9 recent_patches, 10 unconfirmed, 11 deleted as OmitDefault
});
// Field 1 is the name of a member.
message!(DeletedKeys { 2 version, 3 members as Keyed });
message!(Unconfirmed { 1 version, 2 sessions, 3 ended });
message!(RecentPatches { 1 session, 2 applied });
message!(PatchNumber { 1 session, 2 request, 3 unanswered });
choice!(SectionChange { 1 Patch(..patch), 2 Replace(..values) });
message!(TwinUpdate { 1 tags, 2 desired });
message!(TwinLimits { 1 desired_bytes_max, 2 reported_bytes_max, 3 tags_bytes_max });
message!(DesiredNotice { 1 version, 2 body });

impl Message for Assignments {
    fn write_fields(&self, base: u32, out: &mut Vec<u8>) {
        Keyed::put(&self.0, base + 1, out);
    }

    fn read_fields(base: u32, fields: &Fields) -> Result<Self, Malformed> {
        Keyed::take(base + 1, fields).map(Self)
    }

    fn describe_fields(base: u32, schema: &mut Schema) {
        let _ = schema.add_inferred::<Keyed, _>(base + 1, "all").map(Self);
    }
}

/// The last path of an [`Assignment`] that stays. No twin can have this property.
const STAYS: &str = "$stays";

struct StoredAssignment {
    status: AssignmentStatus,
    owned: Vec<String>,
    replaced: Vec<(String, serde_json::Value)>,
}
names!(AssignmentStatus { 0 Targeted, 1 Applied });
// Field 1 is the id of the configuration.
message!(StoredAssignment { 2 status, 3 owned, 4 replaced });
through!(
    message Assignment,
    StoredAssignment,
    |assignment| {
        let paths = assignment.owned.iter().map(|path| path.as_str());
        let owned = paths.chain(assignment.stays.then_some(STAYS)).map(str::to_owned).collect();
        let replaced = assignment.replaced.iter().map(|(path, value)| (path.to_string(), value.clone()));
        StoredAssignment { status: assignment.status, owned, replaced: replaced.collect() }
    },
    |StoredAssignment { status, mut owned, replaced }| {
        let stays = owned.pop_if(|last| last == STAYS).is_some();
        let owned = owned.iter().map(|path| parse_path(path)).collect::<Result<_, _>>()?;
        let replaced = replaced.into_iter().map(|(path, value)| Ok((parse_path(&path)?, value)));
        Ok(Assignment { status, owned, stays, replaced: replaced.collect::<Result<_, Malformed>>()? })
    }
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{decode, encode};

    #[test]
    fn deployments_that_stay_are_stored_as_a_property_that_no_twin_has() {
        for (owned, stays) in [(&["b.c"][..], false), (&["b.c", STAYS], true), (&[STAYS], true)] {
            let owned = owned.iter().map(|path| (*path).to_owned()).collect();
            let stored = encode(&StoredAssignment {
                status: AssignmentStatus::Applied,
                owned,
                replaced: Default::default(),
            });
            let assignment: Assignment = decode(stored.clone().into()).unwrap();
            assert_eq!(assignment.stays, stays);
            assert!(assignment.owned.iter().all(|path| path.as_str() == "b.c"));
            assert_eq!(encode(&assignment), stored);
        }
        let values = [(STAYS.to_owned(), 1.into())].into_iter().collect();
        assert!(ironhub_domain::twin::check::check("", &values).is_err());
    }
}
