//! Matches topic filters (MQTT 3.1.1 4.7) with the topics to which the hub publishes.

/// The kinds of topics that a filter matches, at least partly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    /// Cloud-to-device messages. Set only if the filter matches all of them.
    pub c2d: bool,
    /// Inputs of a module.
    pub inputs: bool,
    pub twin_responses: bool,
    /// Changes of the desired properties.
    pub desired: bool,
    /// Calls of direct methods.
    pub methods: bool,
}

/// One level of a topic.
#[derive(Clone, Copy)]
enum Level<'a> {
    Exact(&'a str),
    /// Only the start of the text is known.
    Prefix(&'a str),
    /// The text differs between messages. Only a wildcard matches all of them.
    Variable,
}

use Level::{Exact, Prefix, Variable};

impl TopicSet {
    /// Returns the kinds of topics for this device or module that `filter` matches.
    pub fn from_filter(filter: &str, device: &str, module: Option<&str>) -> Self {
        let hub = [Exact("$iothub")];
        let identity =
            [Exact("devices"), Exact(device), Exact("modules"), Exact(module.unwrap_or(""))];
        let own = if module.is_some() { &identity[..] } else { &identity[..2] };
        let text = Prefix("");
        let query = Prefix("?$");
        Self {
            c2d: may_match_below(filter, own, &[Exact("messages"), Exact("devicebound"), Variable]),
            inputs: module.is_some()
                && may_match_below(filter, own, &[Exact("inputs"), text, Variable]),
            twin_responses: may_match_below(
                filter,
                &hub,
                &[Exact("twin"), Exact("res"), text, query],
            ),
            desired: may_match_below(
                filter,
                &hub,
                &[Exact("twin"), Exact("PATCH"), Exact("properties"), Exact("desired"), query],
            ),
            methods: may_match_below(filter, &hub, &[Exact("methods"), Exact("POST"), text, query]),
        }
    }
}

pub fn matches(filter: &str, topic: &str) -> bool {
    let levels: Vec<Level<'_>> = topic.split('/').map(Exact).collect();
    may_match(filter, &levels)
}

fn may_match_below(filter: &str, start: &[Level<'_>], rest: &[Level<'_>]) -> bool {
    may_match(filter, &[start, rest].concat())
}

fn may_match(filter: &str, levels: &[Level<'_>]) -> bool {
    let starts_with_dollar = matches!(levels.first(), Some(Exact(first)) if first.starts_with('$'));
    if starts_with_dollar && filter.starts_with(['#', '+']) {
        return false;
    }
    let mut levels = levels.iter();
    let mut filter = filter.split('/').peekable();
    while let Some(wanted) = filter.next() {
        if wanted == "#" {
            return filter.peek().is_none();
        }
        let fits = match levels.next() {
            Some(_) if wanted == "+" => true,
            Some(Exact(text)) => *text == wanted,
            Some(Prefix(start)) => !wanted.is_empty() && wanted.starts_with(start),
            Some(Variable) | None => false,
        };
        if !fits {
            return false;
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_single_level_and_multi_level_wildcards() {
        for (filter, topic, expected) in [
            ("a/b", "a/b", true),
            ("a/b", "a/b/c", false),
            ("a/b/c", "a/b", false),
            ("a/+", "a/b", true),
            ("+/+/", "a/b/", true),
            ("a/+", "a/b/c", false),
            ("a/#", "a/b/c", true),
            ("#", "a/b", true),
            ("a/#/c", "a/b/c", false),
            ("a+", "ab", false),
            ("#", "$iothub/twin", false),
            ("+/twin", "$iothub/twin", false),
            ("$iothub/+", "$iothub/twin", true),
        ] {
            assert_eq!(matches(filter, topic), expected, "{filter} {topic}");
        }
    }

    /// Returns the initial letter of each matched kind of topic.
    fn covered(filter: &str, module: Option<&str>) -> String {
        let TopicSet { c2d, inputs, twin_responses, desired, methods } =
            TopicSet::from_filter(filter, "d", module);
        let all =
            [(c2d, 'c'), (inputs, 'i'), (twin_responses, 't'), (desired, 'd'), (methods, 'm')];
        all.iter().filter(|(is, _)| *is).map(|(_, initial)| initial).collect()
    }

    #[test]
    fn finds_the_kinds_of_topics_that_a_filter_matches() {
        for (filter, of_device, of_module) in [
            ("$iothub/#", "tdm", "tdm"),
            ("$iothub/twin/#", "td", "td"),
            ("$iothub/twin/res/200/#", "t", "t"),
            ("$iothub/twin/+/+/+", "t", "t"),
            ("$iothub/twin/PATCH/properties/desired/+", "d", "d"),
            ("$iothub/methods/#", "m", "m"),
            ("$iothub/methods/POST/reboot/+", "m", "m"),
            ("$iothub/+/+/+/+", "tm", "tm"),
            ("$iothub/twin/GET/#", "", ""),
            ("#", "c", "ci"),
            ("devices/#", "c", "ci"),
            ("devices/+/messages/devicebound/+", "c", ""),
            ("devices/d/messages/devicebound", "", ""),
            ("devices/d/messages/devicebound/a=1", "", ""),
            ("devices/d/messages/events/#", "", ""),
            ("devices/e/#", "", ""),
            ("devices/d/modules/m/#", "", "ci"),
            ("devices/d/modules/+/inputs/+/#", "", "i"),
            ("tele/d/#", "", ""),
            ("$iothub/twin/res/200/?$rid=7", "t", "t"),
            ("$iothub/methods/POST/a/b/#", "", ""),
            ("devices/d/messages/devicebound/a=1/#", "", ""),
            ("", "", ""),
        ] {
            assert_eq!(covered(filter, None), of_device, "device: {filter}");
            assert_eq!(covered(filter, Some("m")), of_module, "module: {filter}");
        }
    }
}
