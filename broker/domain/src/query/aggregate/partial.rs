//! Partial results, which a node sends to the node that merges them.

use serde_json::{Value, json};

use super::{Aggregator, Group, Total, group_bytes};
use crate::query::error::QueryError;

impl Aggregator {
    /// The current groups as JSON for [`merge_partial`](Self::merge_partial).
    pub fn partial(&self) -> Value {
        self.groups.iter().map(|(key, group)| write_group(key, group)).collect()
    }

    /// Adds the result of [`partial`](Self::partial) from another node. The limits of [`merge`](Self::merge) apply.
    /// Fails if the text does not match this query.
    pub fn merge_partial(&mut self, partial: &Value) -> Result<(), QueryError> {
        let mut other = Self::new(&self.columns, &self.group_by, self.top);
        let groups = partial.as_array().ok_or_else(format_error)?;
        for group in groups {
            let (key, group) = self.read_group(group).ok_or_else(format_error)?;
            let texts: usize =
                group.totals.iter().flat_map(|t| &t.extreme).map(super::text_bytes).sum();
            other.bytes += group_bytes(&key, &group.values) + texts;
            other.groups.insert(key, group);
        }
        self.merge(other)
    }

    fn read_group(&self, group: &Value) -> Option<(String, Group)> {
        let [key, values, totals] = group.as_array()?.as_slice() else { return None };
        let values = values.as_array()?.iter().map(read_optional).collect::<Option<Vec<_>>>()?;
        let totals = totals.as_array()?.iter().map(read_total).collect::<Option<Vec<_>>>()?;
        let width = self.columns.len();
        (values.len() == width && totals.len() == width)
            .then_some((key.as_str()?.to_owned(), Group { values, totals }))
    }
}

fn format_error() -> QueryError {
    QueryError { position: 1, cause: "invalid partial result".to_owned() }
}

fn write_group(key: &str, group: &Group) -> Value {
    let values: Value = group.values.iter().map(write_optional).collect();
    json!([key, values, group.totals.iter().map(write_total).collect::<Value>()])
}

fn write_total(Total { count, integers, fractions, extreme }: &Total) -> Value {
    // JSON numbers cannot represent 128-bit integers and infinity.
    json!([count, integers.to_string(), fractions.to_bits(), write_optional(extreme)])
}

fn write_optional(value: &Option<Value>) -> Value {
    value.iter().cloned().collect()
}

fn read_optional(value: &Value) -> Option<Option<Value>> {
    match value.as_array()?.as_slice() {
        [] => Some(None),
        [value] => Some(Some(value.clone())),
        _ => None,
    }
}

fn read_total(total: &Value) -> Option<Total> {
    let [count, integers, fractions, extreme] = total.as_array()?.as_slice() else { return None };
    Some(Total {
        count: count.as_u64()?,
        integers: integers.as_str()?.parse().ok()?,
        fractions: f64::from_bits(fractions.as_u64()?),
        extreme: read_optional(extreme)?,
    })
}
