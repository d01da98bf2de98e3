//! The record with a group's applied index, which is stored in the same batch as the state itself.

use prost11::Message as _;
use raft::eraftpb::ConfState;

use crate::machine::GroupId;
use crate::storage::{Area, Change, StateStore, StateView, StorageError};

/// First byte of the record.
const COMPLETE: u8 = 1;
const PARTIAL: u8 = 2;
const HEAD_BYTES: usize = 17;
const KEY: &[u8] = b"\x00applied";

/// Index, term and members of the last entry that was applied to the state of a group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Applied {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) members: ConfState,
    /// A snapshot has replaced only some of the rows. The state is unusable until a snapshot is complete.
    pub(crate) is_partial: bool,
}

/// Key of a group's record in [`Area::Records`].
pub(crate) fn applied_key(group: GroupId) -> Vec<u8> {
    [&group.0.to_be_bytes(), KEY].concat()
}

impl Applied {
    /// The change that stores this record.
    pub(crate) fn put(&self, group: GroupId) -> Change {
        let mut value = Vec::with_capacity(HEAD_BYTES + self.members.encoded_len());
        value.push(if self.is_partial { PARTIAL } else { COMPLETE });
        value.extend_from_slice(&self.index.to_be_bytes());
        value.extend_from_slice(&self.term.to_be_bytes());
        value.extend_from_slice(&self.members.encode_to_vec());
        Change::Put(Area::Records, applied_key(group), value)
    }

    /// Reads a group's record; `None` if the group has no state here.
    pub(crate) fn load(
        group: GroupId,
        store: &dyn StateStore,
    ) -> Result<Option<Self>, StorageError> {
        Self::parse_row(group, store.get(Area::Records, &applied_key(group))?)
    }

    /// Like [`load`](Self::load), from a view.
    pub(crate) fn load_from(
        group: GroupId,
        view: &dyn StateView,
    ) -> Result<Option<Self>, StorageError> {
        Self::parse_row(group, view.get(Area::Records, &applied_key(group))?)
    }

    fn parse_row(group: GroupId, value: Option<Vec<u8>>) -> Result<Option<Self>, StorageError> {
        let Some(value) = value else { return Ok(None) };
        Self::decode(&value).map(Some).ok_or_else(|| {
            StorageError::Damaged(format!("applied record of partition {group} does not decode"))
        })
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (head, members) = value.split_at_checked(HEAD_BYTES)?;
        let is_partial = match head[0] {
            COMPLETE => false,
            PARTIAL => true,
            _ => return None,
        };
        Some(Self {
            index: u64::from_be_bytes(head[1..9].try_into().ok()?),
            term: u64::from_be_bytes(head[9..17].try_into().ok()?),
            members: ConfState::decode(members).ok()?,
            is_partial,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::key_range;

    #[test]
    fn record_round_trips() {
        let members = ConfState::from((vec![1, 2, 3], vec![4]));
        for is_partial in [false, true] {
            let applied = Applied { index: 7, term: 3, members: members.clone(), is_partial };
            let Change::Put(_, _, value) = applied.put(GroupId(9)) else { panic!("a put") };
            assert_eq!(Applied::decode(&value), Some(applied));
            assert_eq!(Applied::decode(&value[..16]), None);
        }
    }

    #[test]
    fn groups_do_not_overlap() {
        let (from, to) = key_range(GroupId(255));
        let key = applied_key(GroupId(255));
        assert!(from <= key && key < to);
        assert!(to <= key_range(GroupId(256)).0);
    }
}
