//! Reads and decodes records, in the same way from the applied state and from the entry that is being applied.

use std::ops::ControlFlow;

use bytes::Bytes;
use ironhub_api::records::Record;
use ironhub_api::wire::Payload;
use ironhub_cluster::storage::{Area, StateStore, StateTx, StateView, StorageError, Visit};

use super::keys::{Key, KeyRange};

/// The error for stored data that cannot be decoded.
pub(super) fn damage_error(what: &str, why: impl std::fmt::Display) -> StorageError {
    StorageError::Damaged(format!("{what}: {why}"))
}

pub(super) fn decode<'a, R: Record>(bytes: impl Into<Payload<'a>>) -> Result<R, StorageError> {
    R::decode(bytes).map_err(|error| damage_error(R::NAME, error.why()))
}

pub(super) trait RecordSource {
    fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError>;

    fn scan_bytes(&self, range: &KeyRange, visit: Visit<'_>) -> Result<(), StorageError>;

    fn read<R: Record>(&self, key: &Key<R>) -> Result<Option<R>, StorageError> {
        self.get_bytes(&key.bytes)?.map(|value| decode(&Bytes::from(value))).transpose()
    }

    /// Visits keys and values in order, until the visitor fails or returns `Break`.
    fn try_scan(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        let mut result = Ok(());
        self.scan_bytes(range, &mut |key, value| {
            visit(key, value).unwrap_or_else(|error| {
                result = Err(error);
                ControlFlow::Break(())
            })
        })?;
        result
    }

    /// Converts keys and values in order, until there are `max` results. Skips those for which `convert` returns `None`.
    fn list<T>(
        &self,
        range: &KeyRange,
        max: usize,
        mut convert: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, StorageError>,
    ) -> Result<Vec<T>, StorageError> {
        let mut found = Vec::new();
        if max > 0 {
            self.try_scan(range, |key, value| {
                found.extend(convert(key, value)?);
                Ok(if found.len() < max {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            })?;
        }
        Ok(found)
    }

    fn read_all<R: Record>(&self, range: &KeyRange) -> Result<Vec<R>, StorageError> {
        self.list(range, usize::MAX, |_, value| decode(value).map(Some))
    }
}

impl RecordSource for dyn StateStore + '_ {
    fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.get(Area::Records, key)
    }

    fn scan_bytes(&self, (from, to): &KeyRange, visit: Visit<'_>) -> Result<(), StorageError> {
        self.scan(Area::Records, from, to, visit)
    }
}

impl RecordSource for dyn StateView + '_ {
    fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.get(Area::Records, key)
    }

    fn scan_bytes(&self, (from, to): &KeyRange, visit: Visit<'_>) -> Result<(), StorageError> {
        self.scan(Area::Records, from, to, visit)
    }
}

impl RecordSource for StateTx<'_> {
    fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.get(key)
    }

    fn scan_bytes(&self, (from, to): &KeyRange, visit: Visit<'_>) -> Result<(), StorageError> {
        self.scan(from, to, visit)
    }
}
