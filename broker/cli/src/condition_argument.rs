//! Parser of `--where`.

use ironhub_domain::configuration::ConfigurationTarget;
use ironhub_domain::query::{Expression, Query, TwinRow};

/// Refuses conditions that are valid for the hub, as for Azure IoT Hub, but cannot match a twin. Syntax errors are left to
/// the hub, which can know newer syntax.
pub(crate) fn parse_condition(text: &str) -> Result<String, String> {
    const EXAMPLES: &str =
        "write a condition such as \"tags.floor = 3\" or \"deviceId = 'dev1'\", or '*' for all";
    let query = Query::parse(&ConfigurationTarget::parse(text).query());
    let Some(condition) = query.ok().and_then(|query| query.condition) else {
        return Ok(text.to_owned());
    };
    let mut unknown = None;
    condition.visit_paths(&mut |path| {
        let name = path.root().filter(|name| !TwinRow::has_member(name) && *name != "rollouts");
        unknown = unknown.take().or(name.map(str::to_owned));
    });
    match (unknown, condition) {
        (Some(name), _) => Err(format!("twins have no member {name:?}; {EXAMPLES}")),
        (None, Expression::Constant(Some(value))) if !value.is_boolean() => {
            Err(format!("{value} matches no twin; {EXAMPLES}"))
        }
        (None, _) => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_must_be_able_to_match_a_twin() {
        for (text, is_accepted) in [
            ("*", true),
            ("", true),
            ("tags.floor = 3 AND DEVICEID != 'a'", true),
            ("FROM devices.modules WHERE moduleId = 'camera'", true),
            ("syntax of the ~ future", true),
            ("xyz", false),
            ("floor = 3", false),
            ("deviceId = dev1", false),
            ("'dev1'", false),
        ] {
            assert_eq!(parse_condition(text).is_ok(), is_accepted, "{text}");
        }
    }
}
