//! Pending fault injection requests (`docs/features/fault-injection.md`) of the devices of a connection. The connection injects
//! the faults when they are due.

use std::time::Duration;

use ironhub_domain::event::{AppProperty, D2cMessage};
use ironhub_domain::fault_injection::{AmqpFault, AmqpLink, FaultRequest, Refusal};
use ironhub_domain::limits::FAULTS_PENDING_MAX;
use ironhub_wire::amqp::message::BATCH_FORMAT;
use ironhub_wire::amqp::{DeliveryState, Error, LinkId, Message, condition};
use tokio::time::Instant;

use super::Devices;
use super::link::Purpose;
use crate::frontends::amqp::value_text::text_of;

/// The pending faults of a device. Exists only if fault injection is enabled.
#[derive(Default)]
pub(super) struct Faults {
    pending: Vec<Pending>,
    refusal: Option<(Refusal, Instant)>,
}

struct Pending {
    at: Instant,
    fault: DueFault,
}

/// A fault to inject now.
#[derive(Clone, Copy)]
pub(crate) struct DueFault {
    /// Link on which the device sent the request.
    pub(crate) link: LinkId,
    pub(crate) fault: AmqpFault,
    pub(crate) duration: Duration,
}

impl Faults {
    /// Returns the state with which a delivery is settled immediately: fault requests are accepted, and telemetry may
    /// be refused. Returns `None` if the messages must be stored. The C SDK adds the request to the batch that contains
    /// the message.
    pub(super) fn settle(
        &mut self,
        link: LinkId,
        (format, outer): (u32, &Message),
        messages: &[D2cMessage],
        now: Instant,
    ) -> Option<DeliveryState> {
        let of_batch = (format == BATCH_FORMAT).then(|| FaultRequest::read(&properties(outer)));
        let request = of_batch.flatten().or_else(|| match messages {
            [only] => FaultRequest::read(&only.properties),
            _ => None,
        });
        if let Some(FaultRequest { kind, delay, duration }) = request
            && let Some(fault) = kind.amqp
        {
            if self.pending.len() < FAULTS_PENDING_MAX {
                let fault = DueFault { link, fault, duration };
                self.pending.push(Pending { at: now + delay, fault });
            } else {
                tracing::debug!(fault = kind.name, "fault ignored: too many pending faults");
            }
            if messages.len() == 1 {
                return Some(DeliveryState::Accepted);
            }
        }
        let (refusal, _) = self.refusal.filter(|(_, until)| now < *until)?;
        Some(DeliveryState::rejection(error(refusal)))
    }

    /// Takes the faults that are due.
    pub(super) fn due(&mut self, now: Instant) -> impl Iterator<Item = DueFault> {
        self.pending.extract_if(.., move |pending| pending.at <= now).map(|pending| pending.fault)
    }

    /// Time of the next fault.
    pub(super) fn next(&self) -> Option<Instant> {
        self.pending.iter().map(|pending| pending.at).min()
    }
}

impl Devices {
    pub(crate) fn has_link(&self, link: LinkId) -> bool {
        self.links.contains(link)
    }

    /// Takes the faults of all devices that are due.
    pub(crate) fn take_faults(&mut self) -> Vec<DueFault> {
        std::mem::take(&mut self.faults)
    }

    /// Returns the newest link of this kind that belongs to the same device as `link`.
    pub(crate) fn sibling(&self, link: LinkId, wanted: AmqpLink) -> Option<LinkId> {
        let device = self.devices.get(*self.links.get(link)? as usize)?.as_ref()?;
        let found = device.links.iter().rev().find(|link| match link.purpose {
            // A device can have several telemetry links. The fault applies to the one that requested it.
            Purpose::Telemetry | Purpose::Inputs => false,
            Purpose::C2d(_) => wanted == AmqpLink::C2d,
            Purpose::MethodRequests => wanted == AmqpLink::MethodRequests,
            Purpose::MethodResponses => wanted == AmqpLink::MethodResponses,
            Purpose::TwinRequests => wanted == AmqpLink::TwinRequests,
            Purpose::TwinResponses { .. } => wanted == AmqpLink::TwinResponses,
        });
        found.map(|link| link.id)
    }

    /// Refuses telemetry of the device that `link` belongs to.
    pub(crate) fn refuse(&mut self, link: LinkId, refusal: Refusal, until: Instant) {
        if let Some(device) = self.touch(link)
            && let Some(faults) = &mut device.faults
        {
            faults.refusal = Some((refusal, until));
        }
    }
}

fn properties(message: &Message) -> Vec<AppProperty> {
    let map = message.application_properties().unwrap_or_default();
    let properties = map.0.iter().filter_map(|(name, value)| {
        Some(AppProperty { name: name.as_text()?.to_owned(), value: text_of(value).ok()? })
    });
    properties.collect()
}

fn error(refusal: Refusal) -> Error {
    let condition = match refusal {
        Refusal::Throttled => condition::DEVICE_THROTTLED,
        Refusal::QuotaExceeded => condition::RESOURCE_LIMIT_EXCEEDED,
        Refusal::Unauthorized => condition::UNAUTHORIZED_ACCESS,
    };
    Error::new(condition, "refused by fault injection")
}
