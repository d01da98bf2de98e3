//! Counts rows without reading them.
//!
//! Each partition has counters of its devices, disabled devices and connected devices. The index of a tag can be
//! counted if its encoded values are unambiguous and all relevant devices are in the index. All other counts require a
//! scan.

use std::ops::ControlFlow;

use ironhub_api::requests::reads::ScanOutput;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::query::{
    Aggregate, ColumnValue, Datum, IndexKey, Plan, Query, Row, Select, Source, Step, Target,
};
use serde_json::Value;

use super::selection::Selection;
use crate::leader::context::PartitionContext;
use crate::partition::{index, records};

/// A number of devices with the same value at the path that the query uses.
pub(super) struct ValueCount {
    path: Vec<Step>,
    value: Option<Value>,
    pub(super) rows: u64,
}

impl Row for ValueCount {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        self.value.as_ref().filter(|_| path == self.path).map(Datum::from)
    }
}

/// The path that a query uses, if it uses at most one and only counts devices.
pub(super) struct CountPlan {
    path: Vec<Step>,
}

impl CountPlan {
    /// The plan for a scan with this output, if there is one.
    pub(super) fn of(selection: &Selection, output: &ScanOutput) -> Option<Self> {
        match (output, selection) {
            (ScanOutput::Count, _) => Self::new(selection, Vec::new()),
            (ScanOutput::Groups, Selection::Query(query)) => Self::of_counts(query),
            _ => None,
        }
    }

    /// The plan for a query with groups or counts.
    pub(super) fn of_counts(query: &Query) -> Option<Self> {
        let Select::Columns(columns) = &query.select else { return None };
        let mut paths: Vec<&[Step]> = Vec::new();
        for column in columns {
            match &column.value {
                ColumnValue::Path(path) => paths.push(&path.steps),
                ColumnValue::Aggregate(Aggregate::Count, _) => {}
                ColumnValue::Aggregate(..) => return None,
            }
        }
        paths.extend(query.group_by.iter().map(|path| path.steps.as_slice()));
        Self::new(&Selection::Query(query.clone()), paths)
    }

    fn new(selection: &Selection, paths: Vec<&[Step]>) -> Option<Self> {
        if selection.source() != Source::Devices
            || matches!(selection, Selection::Target(Target::Nothing))
        {
            return None;
        }
        let mut all: Vec<Vec<Step>> = paths.into_iter().map(<[Step]>::to_vec).collect();
        if let Some(condition) = selection.condition() {
            condition.visit_paths(&mut |path| all.push(path.steps.clone()));
        }
        let path = all.first().cloned().unwrap_or_default();
        all.iter().all(|other| *other == path).then_some(Self { path })
    }

    /// Whether the counters of a partition are sufficient.
    pub(super) fn reads_counters(&self) -> bool {
        !self.reads_index()
            && self.path.iter().all(|step| matches!(name(step), Some("status" | "connectionState")))
    }

    /// Whether the plan reads an index, which takes longer than reading a counter.
    pub(super) fn reads_index(&self) -> bool {
        self.path.len() > 1
    }

    /// Counts the devices of a partition by value. Returns `None` if counters and indexes are not sufficient. Reads
    /// from the disk, and possibly a complete index.
    pub(super) fn devices(
        &self,
        context: &PartitionContext,
        selection: &Selection,
    ) -> Result<Option<Vec<ValueCount>>, StorageError> {
        let store = context.store();
        let partition = context.id();
        let counts = records::counts(store, partition)?;
        let names: Option<Vec<&str>> = self.path.iter().map(name).collect();
        let values = match names.as_deref() {
            Some([]) => vec![(None, counts.devices)],
            Some(["status"]) => split(counts.devices, counts.disabled, ["disabled", "enabled"]),
            Some(["connectionState"]) => {
                split(counts.devices, counts.connected, ["Connected", "Disconnected"])
            }
            Some(["tags", below @ ..]) => {
                let path = below.join(".");
                let is_one = below.iter().all(|name| !name.contains('.'));
                if !is_one || !records::indexed_tags(store, partition)?.contains(&path) {
                    return Ok(None);
                }
                let below: Vec<String> = below.iter().map(|name| (*name).to_owned()).collect();
                let plan = selection.plan(&[below]);
                let Some(values) = count_index_values(context, &index::tag(&path), &plan)? else {
                    return Ok(None);
                };
                let is_all = values.iter().map(|(_, rows)| rows).sum::<u64>() == counts.devices;
                // Devices that are missing in the index have no value, null or an object. This does not matter if the
                // condition requires certain indexed values.
                if !is_all && !matches!(plan, Plan::Index(IndexKey::Tag(_), _)) {
                    return Ok(None);
                }
                values.into_iter().map(|(value, rows)| (Some(value), rows)).collect()
            }
            Some(_) | None => return Ok(None),
        };
        let counts = values.into_iter().map(|(value, rows)| ValueCount {
            path: self.path.clone(),
            value,
            rows,
        });
        Ok(Some(counts.collect()))
    }
}

/// `part` of the devices have the first value, and the others the second.
fn split(devices: u64, part: u64, [first, second]: [&str; 2]) -> Vec<(Option<Value>, u64)> {
    vec![(Some(first.into()), part), (Some(second.into()), devices.saturating_sub(part))]
}

/// The values of an index that the plan selects, and their number of devices. Returns `None` if a value is ambiguous,
/// or if there are more values than a result can have.
fn count_index_values(
    context: &PartitionContext,
    name: &str,
    plan: &Plan,
) -> Result<Option<Vec<(Value, u64)>>, StorageError> {
    let store = context.store();
    let partition = context.id();
    let mut found = Vec::new();
    let mut is_exact = true;
    let mut add_value = |form: &[u8], rows| match index::value_of(form) {
        Some(value) if found.len() < VALUES_MAX => {
            found.push((value, rows));
            ControlFlow::Continue(())
        }
        Some(_) | None => {
            is_exact = false;
            ControlFlow::Break(())
        }
    };
    match plan {
        Plan::Index(IndexKey::Tag(_), values) => {
            let mut forms: Vec<_> = values.iter().filter_map(index::index_value).collect();
            if forms.len() < values.len() {
                return Ok(None);
            }
            forms.sort_unstable();
            forms.dedup();
            for form in forms {
                records::count_indexed(store, partition, name, Some(&form), &mut add_value)?;
            }
        }
        Plan::Index(..) | Plan::Devices(_) | Plan::Jobs(_) | Plan::Scan => {
            records::count_indexed(store, partition, name, None, &mut add_value)?;
        }
    }
    Ok(is_exact.then_some(found))
}

/// Maximum number of different values in memory for one partition. A tag with more values is counted by a scan.
const VALUES_MAX: usize = 2 * ironhub_domain::limits::QUERY_GROUPS_MAX;

fn name(step: &Step) -> Option<&str> {
    match step {
        Step::Name(name) => Some(name),
        Step::Index(_) => None,
    }
}
