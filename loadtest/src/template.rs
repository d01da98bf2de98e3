//! Texts with placeholders, for the bodies and properties of messages.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use anyhow::{Context as _, bail};
use rand::Rng;

/// A text in which `${id}` is the id of the device, `${1..9}` a random integer including both ends, and `${a|b|c}` a random choice.
pub struct Template(Vec<Part>);

enum Part {
    Text(String),
    DeviceId,
    Integer(RangeInclusive<i64>),
    Choice(Vec<String>),
}

impl Template {
    pub fn parse(mut text: &str) -> anyhow::Result<Self> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("${") {
            let (name, after) = rest.split_once('}').context("a placeholder must end with }")?;
            let range = name
                .split_once("..")
                .and_then(|(low, high)| Some(low.parse().ok()?..=high.parse().ok()?));
            let part = match range {
                Some(range) if !range.is_empty() => Part::Integer(range),
                _ if name == "id" => Part::DeviceId,
                _ if name.contains('|') => {
                    Part::Choice(name.split('|').map(str::to_owned).collect())
                }
                _ => bail!("${{{name}}} is not a placeholder; use ${{id}}, ${{1..9}} or ${{a|b}}"),
            };
            parts.extend([Part::Text(before.to_owned()), part]);
            text = after;
        }
        parts.push(Part::Text(text.to_owned()));
        Ok(Self(parts))
    }

    pub fn render(&self, device: &str, random: &mut impl Rng) -> String {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::DeviceId => out.push_str(device),
                Part::Integer(range) => drop(write!(out, "{}", random.random_range(range.clone()))),
                Part::Choice(texts) => out.push_str(&texts[random.random_range(..texts.len())]),
            }
        }
        out
    }
}
