//! The subscriptions of a connection, which can be stored for the next connection (device-protocols.md 2.5, 2.8).

use ironhub_domain::device::{FilterKind, StoredSession, Subscription as Stored};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::filter::TopicSet;
use ironhub_wire::mqtt::hub_topic::{Subscription, parse_filter};
use ironhub_wire::mqtt::packet::QoS;
use ironhub_wire::mqtt::properties::{Property, Value};
use ironhub_wire::mqtt::reason::ReasonCode;

use crate::router::request::Features;

use ironhub_domain::limits::FILTER_BYTES_MAX;
pub(super) use ironhub_domain::limits::SUBSCRIPTIONS_MAX;

/// Uses no memory until the first SUBSCRIBE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscriptions(Box<[Granted]>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Granted {
    subscription: Subscription,
    qos: QoS,
    /// The Subscription Identifier of MQTT 5, or 0.
    identifier: u32,
}

fn parse(filter: &str, identity: &IdentityId) -> Option<Subscription> {
    parse_filter(filter, identity.device.as_str(), identity.module_name())
}

impl Subscriptions {
    /// Restores stored subscriptions. Filters that this version does not support are omitted.
    pub(super) fn resume(stored: &StoredSession, identity: &IdentityId) -> Self {
        let known = stored.subscriptions.iter().filter_map(|stored| {
            let qos = if stored.qos == 0 { QoS::AtMostOnce } else { QoS::AtLeastOnce };
            Some(Granted {
                subscription: parse(&stored.filter, identity)?,
                qos,
                identifier: stored.identifier,
            })
        });
        Self(known.collect())
    }

    /// The subscriptions in the form in which they are stored.
    pub(super) fn to_stored(
        &self,
        identity: &IdentityId,
        expiry_seconds: Option<u32>,
    ) -> StoredSession {
        let subscriptions = self.0.iter().map(|Granted { subscription, qos, identifier }| Stored {
            kind: kind(subscription),
            filter: subscription.filter(identity.device.as_str(), identity.module_name()),
            qos: qos.bits(),
            identifier: *identifier,
        });
        StoredSession { subscriptions: subscriptions.collect(), expiry_seconds }
    }

    /// Adds or replaces a subscription, with a QoS of at most 1. Returns the code for the SUBACK.
    pub(super) fn add(
        &mut self,
        filter: &str,
        requested: QoS,
        identifier: u32,
        identity: &IdentityId,
    ) -> ReasonCode {
        let Some(subscription) =
            parse(filter, identity).filter(|_| filter.len() <= FILTER_BYTES_MAX)
        else {
            return ReasonCode::NOT_AUTHORIZED;
        };
        let qos = requested.min(QoS::AtLeastOnce);
        let granted = Granted { subscription, qos, identifier };
        if let Some(known) =
            self.0.iter_mut().find(|known| known.subscription == granted.subscription)
        {
            *known = granted;
        } else if self.0.len() < SUBSCRIPTIONS_MAX {
            self.0 = std::mem::take(&mut self.0).into_iter().chain([granted]).collect();
        } else {
            return ReasonCode::QUOTA_EXCEEDED;
        }
        ReasonCode::granted(qos)
    }

    /// Returns whether the subscription existed.
    pub(super) fn remove(&mut self, filter: &str, identity: &IdentityId) -> bool {
        let Some(subscription) = parse(filter, identity) else { return false };
        let before = self.0.len();
        let all = std::mem::take(&mut self.0).into_iter();
        self.0 = all.filter(|known| known.subscription != subscription).collect();
        self.0.len() < before
    }

    /// The kinds of messages that the device actor must send.
    pub(super) fn features(&self) -> Features {
        Features {
            c2d: self.c2d().is_some(),
            methods: self.0.iter().any(|known| known.subscription.topics().methods),
            desired: self.0.iter().any(|known| known.subscription.topics().desired),
        }
    }

    /// The QoS and the encoded properties of cloud-to-device messages, if a filter matches them.
    pub(super) fn c2d(&self) -> Option<(QoS, Vec<u8>)> {
        self.select(|subscription| subscription.topics().c2d)
    }

    /// The encoded properties of a message on this topic below `$iothub/`, if a filter matches it.
    pub(super) fn cover(&self, topic: &str) -> Option<Vec<u8>> {
        Some(self.select(|subscription| subscription.matches(topic))?.1)
    }

    /// Returns the highest QoS and all identifiers of the matching subscriptions.
    fn select(&self, is_match: impl Fn(&Subscription) -> bool) -> Option<(QoS, Vec<u8>)> {
        let (mut qos, mut properties) = (None, Vec::new());
        for granted in self.0.iter().filter(|granted| is_match(&granted.subscription)) {
            qos = qos.max(Some(granted.qos));
            if granted.identifier > 0 {
                Property::SubscriptionIdentifier
                    .write(Value::Number(granted.identifier), &mut properties);
            }
        }
        Some((qos?, properties))
    }
}

/// The stored kind of a filter, which only summarizes the filter.
fn kind(subscription: &Subscription) -> FilterKind {
    match subscription {
        Subscription::CloudToDevice
        | Subscription::CloudToDeviceWildcard
        | Subscription::ModuleCloudToDevice => FilterKind::C2d,
        Subscription::ModuleInputs => FilterKind::Inputs,
        Subscription::ModuleAll => FilterKind::Module,
        Subscription::TwinResponses => FilterKind::TwinResponses,
        Subscription::DesiredProperties => FilterKind::Desired,
        Subscription::Methods | Subscription::Method(_) => FilterKind::Methods,
        Subscription::Other { topics, .. } => match topics {
            TopicSet { c2d: true, .. } => FilterKind::C2d,
            TopicSet { inputs: true, .. } => FilterKind::Inputs,
            TopicSet { methods: true, .. } => FilterKind::Methods,
            TopicSet { desired: true, .. } => FilterKind::Desired,
            TopicSet { .. } => FilterKind::TwinResponses,
        },
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::{DeviceId, ModuleId};

    use super::*;

    fn identity(module: Option<&str>) -> IdentityId {
        let module = module.map(|name| ModuleId::new(name).unwrap());
        IdentityId { device: DeviceId::new("d").unwrap(), module }
    }

    #[test]
    fn grants_at_most_qos_1_and_refuses_unknown_filters() {
        let mut subscriptions = Subscriptions::default();
        let mut add = |filter, requested| subscriptions.add(filter, requested, 0, &identity(None));
        assert_eq!(
            add("$iothub/twin/res/#", QoS::AtMostOnce),
            ReasonCode::granted(QoS::AtMostOnce)
        );
        assert_eq!(
            add("$iothub/twin/res/#", QoS::ExactlyOnce),
            ReasonCode::granted(QoS::AtLeastOnce)
        );
        assert_eq!(
            add("devices/d/messages/devicebound/#", QoS::AtLeastOnce),
            ReasonCode::granted(QoS::AtLeastOnce)
        );
        assert_eq!(
            add("devices/e/messages/devicebound/#", QoS::AtLeastOnce),
            ReasonCode::NOT_AUTHORIZED
        );
        let name = "m".repeat(FILTER_BYTES_MAX - "$iothub/methods/POST//#".len());
        let longest = format!("$iothub/methods/POST/{name}/#");
        let too_long = format!("$iothub/methods/POST/{name}m/#");
        assert_eq!(add(&longest, QoS::AtMostOnce), ReasonCode::granted(QoS::AtMostOnce));
        assert_eq!(add(&too_long, QoS::AtMostOnce), ReasonCode::NOT_AUTHORIZED);
        assert_eq!(subscriptions.0.len(), 3);
    }

    #[test]
    fn limits_the_number_of_subscriptions() {
        let device = identity(None);
        let mut subscriptions = Subscriptions::default();
        let filter = |number: usize| format!("$iothub/methods/POST/m{number}/#");
        for number in 0..SUBSCRIPTIONS_MAX {
            assert!(!subscriptions.add(&filter(number), QoS::AtMostOnce, 0, &device).is_error());
        }
        assert_eq!(
            subscriptions.add("$iothub/twin/res/#", QoS::AtMostOnce, 0, &device),
            ReasonCode::QUOTA_EXCEEDED
        );
        assert!(
            !subscriptions.add(&filter(3), QoS::AtLeastOnce, 0, &device).is_error(),
            "it replaces"
        );
        assert!(!subscriptions.remove("unknown filter", &device));
        assert!(subscriptions.remove(&filter(3), &device));
        assert!(!subscriptions.add("$iothub/twin/res/#", QoS::AtMostOnce, 0, &device).is_error());
    }

    /// The messages that the client receives with these filters: `c2d0`, `c2d1` (with their QoS), `methods`, `desired`.
    fn check(module: Option<&str>, filters: &[(&str, QoS)], expected: &str) {
        let identity = identity(module);
        let mut subscriptions = Subscriptions::default();
        for (filter, qos) in filters {
            assert!(!subscriptions.add(filter, *qos, 7, &identity).is_error(), "{filter}");
        }
        let features = subscriptions.features();
        let mut shown: Vec<String> = Vec::new();
        shown.extend(subscriptions.c2d().map(|(qos, _)| format!("c2d{}", qos.bits())));
        assert_eq!(features.c2d, !shown.is_empty());
        shown.extend(features.methods.then(|| "methods".to_owned()));
        shown.extend(features.desired.then(|| "desired".to_owned()));
        assert_eq!(shown.join(" "), expected, "{filters:?}");
        let resumed = Subscriptions::resume(&subscriptions.to_stored(&identity, None), &identity);
        assert_eq!(resumed, subscriptions, "restored subscriptions are equal");
    }

    #[test]
    fn filters_select_the_messages() {
        let zero = QoS::AtMostOnce;
        let one = QoS::AtLeastOnce;
        check(None, &[], "");
        check(None, &[("devices/d/messages/devicebound/#", one)], "c2d1");
        let both =
            [("devices/+/messages/devicebound/#", zero), ("devices/d/messages/devicebound/#", one)];
        check(None, &both, "c2d1");
        check(None, &[("$iothub/methods/POST/reboot/#", zero)], "methods");
        check(None, &[("$iothub/twin/PATCH/properties/desired/#", one)], "desired");
        check(None, &[("$iothub/twin/res/#", one)], "");
        check(None, &[("$iothub/#", one), ("devices/d/#", zero)], "c2d0 methods desired");
        check(Some("m"), &[("devices/d/modules/m/inputs/#", one)], "");
        check(Some("m"), &[("devices/d/modules/m/#", zero)], "c2d0");
        check(Some("m"), &[("devices/d/modules/m/messages/devicebound/#", one)], "c2d1");
    }
}
