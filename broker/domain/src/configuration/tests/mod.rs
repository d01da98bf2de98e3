//! Configurations, with contents as JSON.

mod contents;
mod deployments;
mod imports;
mod model;
mod records;
mod requests;
mod resolving;
mod stages;

use serde_json::Value;

use super::*;
use crate::HubError;
use crate::test_values::refused;
use crate::twin::Object;

fn id(text: &str) -> ConfigurationId {
    ConfigurationId::new(text).unwrap()
}

fn object(json: Value) -> Object {
    match json {
        Value::Object(object) => object,
        other => panic!("{other}"),
    }
}
