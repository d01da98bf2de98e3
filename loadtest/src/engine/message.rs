//! The content of messages, and the stamp by which a receiver recognizes them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Worker;
use crate::plan::{Load, STAMP_BYTES};
use crate::template::Template;

/// The start of a JSON body. The stamp follows in hexadecimal.
const JSON_START: &str = r#"{"ironhubLoad":""#;
/// A stamp has 32 bits for the run, and these for the number and for the time in microseconds.
const NUMBER_BITS: u32 = 56;
const TIME_BITS: u32 = 40;
/// The numbers of a thread begin at its share, shifted by this.
pub const SHARE_SHIFT: u32 = 42;

pub const CONTENT_TYPE: &str = "application/json";
pub const CONTENT_ENCODING: &str = "utf-8";

/// Identifies an operation in its run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Stamp {
    pub number: u64,
    pub due: u64,
}

impl Stamp {
    pub fn encode(self, run: u64) -> [u8; STAMP_BYTES] {
        ((u128::from(run as u32) << NUMBER_BITS | u128::from(self.number)) << TIME_BITS
            | u128::from(self.due / 1000))
        .to_be_bytes()
    }

    /// Returns `None` if the body is not from this run.
    pub fn read(body: &[u8], run: u64) -> Option<Self> {
        let bits = match body.strip_prefix(JSON_START.as_bytes()) {
            Some(rest) => {
                u128::from_str_radix(str::from_utf8(rest.get(..2 * STAMP_BYTES)?).ok()?, 16).ok()?
            }
            None => u128::from_be_bytes(*body.first_chunk()?),
        };
        let [number, microseconds] =
            [(bits >> TIME_BITS) % (1 << NUMBER_BITS), bits % (1 << TIME_BITS)]
                .map(|part| part as u64);
        ((bits >> (NUMBER_BITS + TIME_BITS)) as u32 == run as u32)
            .then_some(Self { number, due: 1000 * microseconds })
    }
}

/// Numbers of messages, as words of 64 bits by their position.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MessageSet(BTreeMap<u64, u64>);

impl MessageSet {
    pub fn insert(&mut self, number: u64) {
        *self.0.entry(number / 64).or_default() |= 1 << (number % 64);
    }

    pub fn words(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(at, bits)| (*at, *bits))
    }
}

/// The telemetry of a load.
pub struct Content {
    size: usize,
    /// The part of a JSON body after the stamp.
    body: Option<Template>,
    properties: Vec<(String, Template)>,
}

pub struct Message<'a> {
    pub body: Vec<u8>,
    /// Routes read only bodies with [`CONTENT_TYPE`] and [`CONTENT_ENCODING`].
    pub is_json: bool,
    pub properties: Vec<(&'a str, String)>,
}

impl Content {
    pub fn new(load: &Load) -> anyhow::Result<Self> {
        let body = load.body.as_ref().map(|text| {
            let members = text.trim().strip_prefix('{').unwrap_or_default().trim_start();
            Template::parse(&format!("\"{}{members}", if members == "}" { "" } else { "," }))
        });
        let properties =
            load.properties.iter().map(|(name, value)| Ok((name.clone(), Template::parse(value)?)));
        Ok(Self {
            size: load.size,
            body: body.transpose()?,
            properties: properties.collect::<anyhow::Result<_>>()?,
        })
    }

    pub(super) fn create(&self, worker: &Worker, device: &str, stamp: Stamp) -> Message<'_> {
        let render =
            |template: &Template| template.render(device, &mut *worker.random.borrow_mut());
        let body = match &self.body {
            Some(rest) => {
                format!("{JSON_START}{}{}", hex::encode(stamp.encode(worker.job.id)), render(rest))
                    .into_bytes()
            }
            None => worker.payload(self.size, stamp),
        };
        let properties =
            self.properties.iter().map(|(name, value)| (name.as_str(), render(value))).collect();
        Message { body, is_json: self.body.is_some(), properties }
    }
}
