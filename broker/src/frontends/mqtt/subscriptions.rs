//! The subscriptions of a connection, which can be stored for the next connection (device-protocols.md 2.5, 2.8).

use ironhub_domain::device::{FilterKind, StoredSession, Subscription as Stored};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::filter::TopicSet;
use ironhub_wire::mqtt::hub_topic::{Subscription, parse_filter};
use ironhub_wire::mqtt::packet::QoS;

use crate::router::request::Features;

use ironhub_domain::limits::FILTER_BYTES_MAX;
pub(super) use ironhub_domain::limits::SUBSCRIPTIONS_MAX;

/// Uses no memory until the first SUBSCRIBE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscriptions(Vec<(Subscription, QoS)>);

impl Subscriptions {
    /// Restores stored subscriptions. Filters that this version does not support are omitted.
    pub(super) fn resume(stored: &StoredSession, identity: &IdentityId) -> Self {
        let known = stored.subscriptions.iter().filter_map(|stored| {
            let qos = if stored.qos == 0 { QoS::AtMostOnce } else { QoS::AtLeastOnce };
            let subscription =
                parse_filter(&stored.filter, identity.device.as_str(), identity.module_name());
            subscription.map(|subscription| (subscription, qos))
        });
        Self(known.collect())
    }

    /// The subscriptions in the form in which they are stored.
    pub(super) fn to_stored(&self, identity: &IdentityId) -> StoredSession {
        let subscriptions = self.0.iter().map(|(subscription, qos)| Stored {
            kind: kind(subscription),
            filter: subscription.filter(identity.device.as_str(), identity.module_name()),
            qos: qos.bits(),
        });
        StoredSession { subscriptions: subscriptions.collect() }
    }

    /// Adds or replaces a subscription. Returns the granted QoS, at most 1, or `None` if it is refused.
    pub(super) fn add(
        &mut self,
        filter: &str,
        requested: QoS,
        device: &str,
        module: Option<&str>,
    ) -> Option<QoS> {
        let fits = filter.len() <= FILTER_BYTES_MAX;
        let subscription = parse_filter(filter, device, module).filter(|_| fits)?;
        let granted = requested.min(QoS::AtLeastOnce);
        if let Some((_, qos)) = self.0.iter_mut().find(|(known, _)| *known == subscription) {
            *qos = granted;
        } else if self.0.len() < SUBSCRIPTIONS_MAX {
            self.0.push((subscription, granted));
        } else {
            return None;
        }
        Some(granted)
    }

    /// Removes a subscription, if it exists.
    pub(super) fn remove(&mut self, filter: &str, device: &str, module: Option<&str>) {
        if let Some(subscription) = parse_filter(filter, device, module) {
            self.0.retain(|(known, _)| *known != subscription);
        }
    }

    /// The kinds of messages that the device actor must send.
    pub(super) fn features(&self) -> Features {
        Features {
            c2d: self.c2d().is_some(),
            methods: self.0.iter().any(|(known, _)| known.topics().methods),
            desired: self.0.iter().any(|(known, _)| known.topics().desired),
        }
    }

    /// The QoS of cloud-to-device messages: the highest of all matching filters.
    pub(super) fn c2d(&self) -> Option<QoS> {
        self.0.iter().filter(|(known, _)| known.topics().c2d).map(|(_, qos)| *qos).max()
    }

    /// Whether a filter matches this topic below `$iothub/`.
    pub(super) fn cover(&self, topic: &str) -> bool {
        self.0.iter().any(|(known, _)| known.matches(topic))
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

    #[test]
    fn grants_at_most_qos_1_and_refuses_unknown_filters() {
        let mut subscriptions = Subscriptions::default();
        let mut add = |filter, requested| subscriptions.add(filter, requested, "d", None);
        assert_eq!(add("$iothub/twin/res/#", QoS::AtMostOnce), Some(QoS::AtMostOnce));
        assert_eq!(add("$iothub/twin/res/#", QoS::ExactlyOnce), Some(QoS::AtLeastOnce));
        assert_eq!(
            add("devices/d/messages/devicebound/#", QoS::AtLeastOnce),
            Some(QoS::AtLeastOnce)
        );
        assert_eq!(add("devices/e/messages/devicebound/#", QoS::AtLeastOnce), None);
        let name = "m".repeat(FILTER_BYTES_MAX - "$iothub/methods/POST//#".len());
        let longest = format!("$iothub/methods/POST/{name}/#");
        let too_long = format!("$iothub/methods/POST/{name}m/#");
        assert_eq!(add(&longest, QoS::AtMostOnce), Some(QoS::AtMostOnce));
        assert_eq!(add(&too_long, QoS::AtMostOnce), None);
        assert_eq!(subscriptions.0.len(), 3);
    }

    #[test]
    fn limits_the_number_of_subscriptions() {
        let mut subscriptions = Subscriptions::default();
        let filter = |number: usize| format!("$iothub/methods/POST/m{number}/#");
        for number in 0..SUBSCRIPTIONS_MAX {
            assert!(subscriptions.add(&filter(number), QoS::AtMostOnce, "d", None).is_some());
        }
        assert_eq!(subscriptions.add("$iothub/twin/res/#", QoS::AtMostOnce, "d", None), None);
        assert!(
            subscriptions.add(&filter(3), QoS::AtLeastOnce, "d", None).is_some(),
            "it replaces"
        );
        subscriptions.remove("unknown filter", "d", None);
        subscriptions.remove(&filter(3), "d", None);
        assert!(subscriptions.add("$iothub/twin/res/#", QoS::AtMostOnce, "d", None).is_some());
    }

    /// The messages that the client receives with these filters: `c2d0`, `c2d1` (with their QoS), `methods`, `desired`.
    fn check(module: Option<&str>, filters: &[(&str, QoS)], expected: &str) {
        let mut subscriptions = Subscriptions::default();
        for (filter, qos) in filters {
            assert!(subscriptions.add(filter, *qos, "d", module).is_some(), "{filter}");
        }
        let features = subscriptions.features();
        let mut shown: Vec<String> = Vec::new();
        shown.extend(subscriptions.c2d().map(|qos| format!("c2d{}", qos.bits())));
        assert_eq!(features.c2d, !shown.is_empty());
        shown.extend(features.methods.then(|| "methods".to_owned()));
        shown.extend(features.desired.then(|| "desired".to_owned()));
        assert_eq!(shown.join(" "), expected, "{filters:?}");
        let module = module.map(|module| ModuleId::new(module).unwrap());
        let identity = IdentityId { device: DeviceId::new("d").unwrap(), module };
        let resumed = Subscriptions::resume(&subscriptions.to_stored(&identity), &identity);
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
