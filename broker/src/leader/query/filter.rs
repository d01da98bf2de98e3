//! Applies the condition of a query to candidates, and reads as few records as possible.
//!
//! Identities, twins and presence records are sorted in the same order. A full scan reads them in parallel with a
//! single pass. Rows from an index or a list of ids are far apart, so their records are looked up one by one.

use std::ops::ControlFlow;
use std::time::Instant;

use ironhub_api::views::RowKey;
use ironhub_domain::HubError;

use super::access_path::Candidate;
use super::device_row::DeviceRow;
use super::scan::{RowSink, SinkStatus};
use super::selection::Selection;
use crate::leader::context::PartitionContext;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// A scan of all records is cheaper than single lookups if at least 1 of `DENSE` rows is needed.
const DENSE: usize = 8;

/// The type of rows in candidates.
type Boxed = Box<DeviceRow>;

/// Passes rows that meet the condition to a sink.
pub(super) struct Filter<'a> {
    selection: &'a Selection,
    context: &'a PartitionContext,
    sink: &'a mut dyn RowSink,
    /// The time limit, which applies after the first row.
    until: Instant,
    /// The last row that was processed.
    pub(super) last: Option<RowKey>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        selection: &'a Selection,
        context: &'a PartitionContext,
        sink: &'a mut dyn RowSink,
        until: Instant,
    ) -> Self {
        Self { selection, context, sink, until, last: None }
    }

    /// Processes candidates that are far apart.
    pub(super) fn one_by_one(
        &mut self,
        candidates: Vec<Candidate>,
    ) -> Result<SinkStatus, HubError> {
        for candidate in candidates {
            match self.apply(candidate)? {
                SinkStatus::Ready => {}
                end => return Ok(end),
            }
        }
        Ok(SinkStatus::Ready)
    }

    /// Processes candidates that are adjacent.
    pub(super) fn in_one_pass(
        &mut self,
        candidates: Vec<Candidate>,
    ) -> Result<SinkStatus, HubError> {
        let count = candidates.len();
        let needed = self.selection.parts();
        let mut found = Vec::with_capacity(count);
        for candidate in candidates {
            match candidate {
                Candidate::Twin(row) => found.push(row),
                // The row of a job needs no other records.
                Candidate::Job(_) => match self.apply(candidate)? {
                    SinkStatus::Ready => {}
                    end => return Ok(end),
                },
            }
        }
        if needed.presence {
            found = self.with_presences(found)?;
        }
        if needed.twin {
            return self.apply_with_twins(found);
        }
        // The sink needs further records, but only of the rows that meet the condition.
        let mut met = Vec::new();
        for mut row in found {
            row.load(self.context, needed).map_err(hub_error)?;
            if self.selection.is_met(row.as_ref()) {
                met.push(row);
            }
        }
        let wanted = self.sink.parts();
        let is_dense = met.len() * DENSE >= count;
        if wanted.presence && is_dense && !needed.presence {
            met = self.with_presences(met)?;
        }
        if wanted.twin && is_dense {
            return self.apply_with_twins(met);
        }
        self.one_by_one(met.into_iter().map(Candidate::Twin).collect())
    }

    fn with_presences(&self, rows: Vec<Boxed>) -> Result<Vec<Boxed>, HubError> {
        let store = self.context.store();
        let partition = self.context.id();
        let mut read = Vec::with_capacity(rows.len());
        let rows = rows.into_iter().map(|row| (row.identity(), row)).collect();
        records::visit_with_presences(store, partition, rows, &mut |mut row, presence| {
            row.give_presence(presence, self.context);
            read.push(row);
            ControlFlow::Continue(())
        })
        .map_err(hub_error)?;
        Ok(read)
    }

    fn apply_with_twins(&mut self, rows: Vec<Boxed>) -> Result<SinkStatus, HubError> {
        let store = self.context.store();
        let partition = self.context.id();
        let rows = rows.into_iter().map(|row| (row.identity(), row)).collect();
        let mut outcome = Ok(SinkStatus::Ready);
        records::visit_with_twins(store, partition, rows, &mut |mut row, twin| {
            row.give_twin(twin);
            outcome = self.apply(Candidate::Twin(row));
            match outcome {
                Ok(SinkStatus::Ready) => ControlFlow::Continue(()),
                Ok(SinkStatus::Full | SinkStatus::TimeOver) | Err(_) => ControlFlow::Break(()),
            }
        })
        .map_err(hub_error)?;
        outcome
    }

    /// Passes a candidate to the sink if it meets the condition. Reads the missing records.
    fn apply(&mut self, mut candidate: Candidate) -> Result<SinkStatus, HubError> {
        let is_met = match &mut candidate {
            Candidate::Job(row) => self.selection.is_met(&**row),
            Candidate::Twin(row) => {
                row.load(self.context, self.selection.parts()).map_err(hub_error)?;
                let is_met = self.selection.is_met(row.as_ref());
                if is_met {
                    row.load(self.context, self.sink.parts()).map_err(hub_error)?;
                }
                is_met
            }
        };
        let key = candidate.key();
        if is_met && self.sink.push(candidate)? == SinkStatus::Full {
            return Ok(SinkStatus::Full);
        }
        self.last = Some(key);
        Ok(if Instant::now() < self.until { SinkStatus::Ready } else { SinkStatus::TimeOver })
    }
}
