//! Target conditions of configurations.

use crate::configuration::content::Content;
use crate::error::{HubError, refuse};

/// The twins to which a condition applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetSource {
    /// `devices`
    Devices,
    /// `devices.modules`
    Modules,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetCondition {
    /// An empty condition, which matches nothing.
    Nothing,
    /// `*`, which matches all twins.
    All,
    /// A WHERE expression.
    Where(String),
}

impl TargetCondition {
    /// The twins that also meet this expression.
    pub(super) fn and(self, other: &str) -> Self {
        match self {
            Self::Nothing => Self::Nothing,
            Self::All => Self::Where(other.to_owned()),
            Self::Where(own) => Self::Where(format!("({own}) and {other}")),
        }
    }
}

/// A parsed target condition. The syntax of the expression is not checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigurationTarget {
    /// The type of the twins.
    pub source: TargetSource,
    pub condition: TargetCondition,
}

impl ConfigurationTarget {
    /// Parses a condition. Conditions for modules start with `FROM devices.modules`.
    pub fn parse(text: &str) -> Self {
        let text = text.trim();
        let (source, rest) = match strip_word(text, "from") {
            Some(rest) => match strip_word(rest, "devices.modules") {
                Some(rest) => (TargetSource::Modules, strip_where(rest)),
                None => (
                    TargetSource::Devices,
                    strip_word(rest, "devices").map(strip_where).unwrap_or(text),
                ),
            },
            None => (TargetSource::Devices, text),
        };
        let condition = match rest {
            "" if text.is_empty() => TargetCondition::Nothing,
            "" | "*" => TargetCondition::All,
            expression => TargetCondition::Where(expression.to_owned()),
        };
        Self { source, condition }
    }

    /// Parses the condition of a configuration with this content. Fails if the condition is for the other type of
    /// twins. `*` and the empty condition work for both.
    pub fn of(text: &str, content: &Content) -> Result<Self, HubError> {
        let for_modules = matches!(content, Content::Module(_));
        let wanted = if for_modules { TargetSource::Modules } else { TargetSource::Devices };
        let target = Self::parse(text);
        if target.source == wanted {
            return Ok(target);
        }
        if for_modules && matches!(text.trim(), "" | "*") {
            return Ok(Self { source: wanted, ..target });
        }
        if for_modules {
            return refuse(
                "targetCondition must begin with FROM devices.modules for moduleContent",
            );
        }
        refuse(format!("targetCondition must be for devices for {}", content.kind()))
    }

    /// The query for the targeted twins; empty if nothing is targeted.
    pub fn query(&self) -> String {
        let select = self.source.select();
        match &self.condition {
            TargetCondition::Nothing => String::new(),
            TargetCondition::All => select.to_owned(),
            TargetCondition::Where(expression) => format!("{select} where {expression}"),
        }
    }
}

impl TargetSource {
    /// The start of a query for these twins.
    pub const fn select(self) -> &'static str {
        match self {
            Self::Devices => "select deviceId from devices",
            Self::Modules => "select deviceId, moduleId from devices.modules",
        }
    }
}

fn strip_where(text: &str) -> &str {
    strip_word(text, "where").unwrap_or(text)
}

/// Removes a word from the start of the text, ignoring letter case.
fn strip_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (first, rest) = text.split_at_checked(word.len())?;
    let ends = rest.is_empty() || rest.starts_with(char::is_whitespace);
    (first.eq_ignore_ascii_case(word) && ends).then(|| rest.trim_start())
}
