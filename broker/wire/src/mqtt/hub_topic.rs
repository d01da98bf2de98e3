//! Telemetry topics and subscriptions.
//!
//! Device and module ids are not percent-encoded in topics (device-protocols.md 2.6), and never contain a `/`.

use super::filter::{TopicSet, matches};

/// A telemetry topic (device-protocols.md 2.7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TelemetryTopic<'a> {
    pub device: &'a str,
    pub module: Option<&'a str>,
    /// The text after `messages/events/`. May contain slashes, because some clients do not encode property values.
    pub bag: &'a str,
}

/// Parses `devices/{d}[/modules/{m}]/messages/events[/{bag}]`. Returns `None` for other topics.
pub fn parse_telemetry_topic(topic: &str) -> Option<TelemetryTopic<'_>> {
    let (device, rest) = topic.strip_prefix("devices/")?.split_once('/')?;
    let (module, rest) = match rest.strip_prefix("modules/") {
        Some(rest) => {
            let (module, rest) = rest.split_once('/')?;
            (Some(module), rest)
        }
        None => (None, rest),
    };
    let after = rest.strip_prefix("messages/events")?;
    let bag = match after.strip_prefix('/') {
        Some(bag) => bag,
        None if after.is_empty() => "",
        None => return None,
    };
    if device.is_empty() || module.is_some_and(str::is_empty) {
        return None;
    }
    Some(TelemetryTopic { device, module, bag })
}

/// A valid subscription (device-protocols.md 2.8). Two different filters are two subscriptions, even if they match the
/// same topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// `devices/{d}/messages/devicebound/#`
    CloudToDevice,
    /// `devices/+/messages/devicebound/#`, which the embedded C SDK uses.
    CloudToDeviceWildcard,
    /// `$iothub/twin/res/#`
    TwinResponses,
    /// `$iothub/twin/PATCH/properties/desired/#`
    DesiredProperties,
    /// `$iothub/methods/POST/#`
    Methods,
    /// `$iothub/methods/POST/{name}/#`
    Method(Box<str>),
    /// `devices/{d}/modules/{m}/inputs/#`
    ModuleInputs,
    /// `devices/{d}/modules/{m}/#`
    ModuleAll,
    /// `devices/{d}/modules/{m}/messages/devicebound/#`
    ModuleCloudToDevice,
    /// Another filter that matches topics of the hub.
    Other { filter: Box<str>, topics: TopicSet },
}

impl Subscription {
    /// The filter that the client sent.
    pub fn filter(&self, device: &str, module: Option<&str>) -> String {
        let module = module.unwrap_or_default();
        match self {
            Self::CloudToDevice => format!("devices/{device}/messages/devicebound/#"),
            Self::CloudToDeviceWildcard => "devices/+/messages/devicebound/#".to_owned(),
            Self::TwinResponses => "$iothub/twin/res/#".to_owned(),
            Self::DesiredProperties => "$iothub/twin/PATCH/properties/desired/#".to_owned(),
            Self::Methods => "$iothub/methods/POST/#".to_owned(),
            Self::Method(name) => format!("$iothub/methods/POST/{name}/#"),
            Self::ModuleInputs => format!("devices/{device}/modules/{module}/inputs/#"),
            Self::ModuleAll => format!("devices/{device}/modules/{module}/#"),
            Self::ModuleCloudToDevice => {
                format!("devices/{device}/modules/{module}/messages/devicebound/#")
            }
            Self::Other { filter, .. } => filter.to_string(),
        }
    }

    pub fn topics(&self) -> TopicSet {
        let none = TopicSet::default();
        match self {
            Self::CloudToDevice | Self::CloudToDeviceWildcard | Self::ModuleCloudToDevice => {
                TopicSet { c2d: true, ..none }
            }
            Self::ModuleInputs => TopicSet { inputs: true, ..none },
            Self::ModuleAll => TopicSet { c2d: true, inputs: true, ..none },
            Self::TwinResponses => TopicSet { twin_responses: true, ..none },
            Self::DesiredProperties => TopicSet { desired: true, ..none },
            Self::Methods | Self::Method(_) => TopicSet { methods: true, ..none },
            Self::Other { topics, .. } => *topics,
        }
    }

    /// Whether the filter matches `topic`, which must start with `$iothub/`.
    pub fn matches(&self, topic: &str) -> bool {
        match self {
            Self::TwinResponses => topic.starts_with("$iothub/twin/res/"),
            Self::DesiredProperties => topic.starts_with("$iothub/twin/PATCH/properties/desired/"),
            Self::Methods => topic.starts_with("$iothub/methods/POST/"),
            Self::Method(name) => {
                let rest = topic.strip_prefix("$iothub/methods/POST/");
                rest.and_then(|rest| rest.split('/').next()) == Some(&**name)
            }
            Self::Other { filter, .. } => matches(filter, topic),
            Self::CloudToDevice
            | Self::CloudToDeviceWildcard
            | Self::ModuleInputs
            | Self::ModuleAll
            | Self::ModuleCloudToDevice => false,
        }
    }
}

/// Parses a filter of a device or module. Returns `None` if the filter matches no topic to which the hub publishes for
/// this identity. Such a subscription must be refused with 0x80.
pub fn parse_filter(filter: &str, device: &str, module: Option<&str>) -> Option<Subscription> {
    parse_sdk_filter(filter, device, module).or_else(|| {
        let topics = TopicSet::from_filter(filter, device, module);
        (topics != TopicSet::default())
            .then(|| Subscription::Other { filter: filter.into(), topics })
    })
}

/// Recognizes the filters of the SDKs. They have their own variants, so that a connection need not store the text.
fn parse_sdk_filter(filter: &str, device: &str, module: Option<&str>) -> Option<Subscription> {
    if let Some(rest) = filter.strip_prefix("$iothub/") {
        return match rest {
            "twin/res/#" => Some(Subscription::TwinResponses),
            "twin/PATCH/properties/desired/#" => Some(Subscription::DesiredProperties),
            "methods/POST/#" => Some(Subscription::Methods),
            // Few devices renew their certificates, and their actor need not know this filter.
            "credentials/res/#" => {
                Some(Subscription::Other { filter: filter.into(), topics: TopicSet::default() })
            }
            _ => parse_method_filter(rest),
        };
    }
    let rest = filter.strip_prefix("devices/")?;
    match module {
        None => match rest.strip_suffix("/messages/devicebound/#")? {
            named if named == device => Some(Subscription::CloudToDevice),
            "+" => Some(Subscription::CloudToDeviceWildcard),
            _ => None,
        },
        Some(module) => {
            let rest = rest.strip_prefix(device)?.strip_prefix("/modules/")?;
            match rest.strip_prefix(module)? {
                "/inputs/#" => Some(Subscription::ModuleInputs),
                "/#" => Some(Subscription::ModuleAll),
                "/messages/devicebound/#" => Some(Subscription::ModuleCloudToDevice),
                _ => None,
            }
        }
    }
}

fn parse_method_filter(rest: &str) -> Option<Subscription> {
    let name = rest.strip_prefix("methods/POST/")?.strip_suffix("/#")?;
    let valid = !name.is_empty() && !name.contains(['/', '+', '#']);
    valid.then(|| Subscription::Method(name.into()))
}
