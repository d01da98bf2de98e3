//! Chooses the hub of a device.

use sha2::{Digest, Sha256};

use super::{
    AllocationPolicy, Enrollment, JsonText, LinkedHub, Refusal, RefusalCause, RegistrationId,
};
use crate::auth::is_same_host;
use crate::error::{HubError, refuse, truncate};
use crate::ids::DeviceId;
use crate::twin::TwinUpdate;

/// The weight of this hub, and of a linked hub with the weight 0 that an enrollment names.
const DEFAULT_WEIGHT: u32 = 100;

/// The longest host name (RFC 1035 2.3.4).
const HOST_CHARS_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubName {
    /// This hub. Its host name can change.
    Own,
    /// A linked hub, by its host name in lower case.
    Linked(String),
}

/// The place of a device identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub hub: HubName,
    pub device: DeviceId,
}

/// The decision about one registration.
#[derive(Clone, Debug, PartialEq)]
pub struct Allocation {
    pub hub: HubName,
    pub initial_twin: TwinUpdate,
    /// The data of a webhook for the device.
    pub payload: Option<JsonText>,
}

/// The hubs to which devices can be assigned.
#[derive(Clone, Copy)]
pub struct Hubs<'a> {
    /// The host name of this hub for devices.
    pub own: &'a str,
    pub linked: &'a [LinkedHub],
}

impl<'a> Hubs<'a> {
    pub fn host(self, hub: &'a HubName) -> &'a str {
        match hub {
            HubName::Own => self.own,
            HubName::Linked(host) => host,
        }
    }

    /// The linked hub with this host name.
    pub fn link(self, host: &str) -> Option<&'a LinkedHub> {
        self.linked.iter().find(|link| link.host.eq_ignore_ascii_case(host))
    }

    /// Whether this is this hub, or one that is still linked.
    pub fn contains(self, hub: &HubName) -> bool {
        match hub {
            HubName::Own => true,
            HubName::Linked(host) => self.link(host).is_some(),
        }
    }

    /// A link comes first, because this hub may also accept the host name of the hub that it replaces.
    pub fn find(self, host: &str) -> Option<HubName> {
        match self.link(host) {
            Some(link) => Some(HubName::Linked(link.host.clone())),
            None => is_same_host(host, self.own).then_some(HubName::Own),
        }
    }

    /// Refuses an enrollment that names an unknown hub. Those of the `existing` one may stay, so that it can still be
    /// disabled after a link was deleted.
    pub fn check_names(
        self,
        enrollment: &Enrollment,
        existing: Option<&Enrollment>,
    ) -> Result<(), HubError> {
        let known = existing.map(Enrollment::hub_names).unwrap_or_default();
        let mut names = enrollment.hub_names().iter();
        match names.find(|name| !known.contains(name) && self.find(name).is_none()) {
            Some(name) => refuse(format!(
                "hub {:?} is neither this hub ({}) nor a linked one; link it with `ironhub enrollment hub create`",
                truncate(name, HOST_CHARS_MAX),
                self.own
            )),
            None => Ok(()),
        }
    }

    /// The hubs that an enrollment permits, with their weights. `current` is the hub that the device has.
    pub fn list_candidates(
        self,
        enrollment: &Enrollment,
        current: Option<&HubName>,
    ) -> Result<Vec<(HubName, u32)>, Refusal> {
        if let Some(current) = current.filter(|_| !enrollment.updates_hub) {
            return Ok(vec![(current.clone(), DEFAULT_WEIGHT)]);
        }
        let names = enrollment.hub_names();
        if names.is_empty() {
            let linked =
                self.linked.iter().map(|hub| (HubName::Linked(hub.host.clone()), hub.weight));
            return Ok([(HubName::Own, DEFAULT_WEIGHT)].into_iter().chain(linked).collect());
        }
        let named = names.iter().filter_map(|name| {
            let weight = self.link(name).map(|link| link.weight).filter(|weight| *weight > 0);
            Some((self.find(name)?, weight.unwrap_or(DEFAULT_WEIGHT)))
        });
        let named: Vec<_> = named.collect();
        if named.is_empty() {
            let why = format!("none of the hubs of {} is linked", enrollment.id);
            return Err(RefusalCause::NoHub.because(why));
        }
        Ok(named)
    }
}

impl Allocation {
    /// Chooses one of the candidates without a webhook. The same device always gets the same one, and a new hub takes
    /// devices from the others without moving any between them.
    pub fn choose(
        enrollment: &Enrollment,
        id: &RegistrationId,
        candidates: Vec<(HubName, u32)>,
    ) -> Self {
        let stays = enrollment.allocation == Some(AllocationPolicy::GeoLatency)
            && candidates.iter().any(|(hub, _)| *hub == HubName::Own);
        let scores = candidates.into_iter().map(|(hub, weight)| (score(id, &hub, weight), hub));
        let best = scores.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|_| !stays);
        Self {
            hub: best.map_or(HubName::Own, |(_, hub)| hub),
            initial_twin: enrollment.initial_twin.clone(),
            payload: None,
        }
    }
}

/// The score of weighted rendezvous hashing.
fn score(id: &RegistrationId, hub: &HubName, weight: u32) -> f64 {
    let host = match hub {
        HubName::Own => "",
        HubName::Linked(host) => host,
    };
    let hash = Sha256::digest(format!("{host}/{}", id.key()));
    let bits = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    let uniform = (f64::from(bits) + 0.5) / (f64::from(u32::MAX) + 1.0);
    f64::from(weight) / -uniform.ln()
}
