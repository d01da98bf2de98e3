//! The trouble of a device: the newest problem in its device log that somebody must repair. It is stored with the presence, so
//! queries find it in a fleet of any size (docs/features/fleet.md).

use serde::{Deserialize, Serialize};

use super::Presence;
use crate::device_log::{Cause, Entry, Event, Standing};
use crate::time::UnixMs;

const MINUTE_MS: u64 = 60_000;

/// A trouble that goes on is stored again after this time, however often the device tries.
const REFRESH_MS: u64 = 5 * MINUTE_MS;

/// Another cause replaces a trouble only after this time, because anybody can alternate between two refusals.
const REPLACE_MS: u64 = 10_000;
/// A disconnect that healthy devices have, too, is a trouble from this number on, if it occurs once a minute.
const REPEATS_MIN: u64 = 3;

/// Whether a device has trouble before or after its login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TroubleKind {
    /// The hub has refused the last login.
    Refused,
    /// The device logs in, but the hub refuses or delays its requests, or closes its connections.
    Failing,
}

impl TroubleKind {
    pub const ALL: [Self; 2] = [Self::Refused, Self::Failing];

    /// The name in queries and metrics.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Failing => "failing",
        }
    }

    /// A trouble ends if it has not occurred again for this time. Many devices give up after a refusal, so that lasts long.
    pub const fn lifetime_ms(self) -> u64 {
        match self {
            Self::Refused => 24 * 60 * MINUTE_MS,
            Self::Failing => 3 * REFRESH_MS,
        }
    }

    /// The value in the index of troubles.
    pub fn index_value(self, cause: &str) -> String {
        format!("{} {cause}", self.label())
    }

    /// The reverse of [`Self::index_value`].
    pub fn parse_index_value(value: &str) -> Option<(Self, &str)> {
        let (label, cause) = value.split_once(' ')?;
        Some((Self::ALL.into_iter().find(|kind| kind.label() == label)?, cause))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub kind: TroubleKind,
    /// The label of a [`Cause`], possibly of a later version.
    pub cause: String,
    pub since: UnixMs,
    /// The last occurrence that was stored.
    pub last: UnixMs,
    /// The IP address of the client.
    pub address: Option<String>,
}

impl Trouble {
    /// The trouble that an entry of the device log shows, if any.
    pub fn of_entry(entry: &Entry, standing: Standing) -> Option<Self> {
        let Entry { report, count, first, last, .. } = entry;
        let kind = match (report.event, standing) {
            (Event::ConnectionRefused, Standing::Claimed | Standing::LoggedIn) => {
                TroubleKind::Refused
            }
            (_, Standing::LoggedIn) => TroubleKind::Failing,
            _ => return None,
        };
        let counts = match report.cause {
            // These concern the hub and all devices at once. They must not add writes to an overload.
            Cause::Throttled
            | Cause::DiskFull
            | Cause::HubUnavailable
            | Cause::TooManyConnections
            | Cause::NoRoute => false,
            Cause::Disabled | Cause::CredentialsRevoked => kind == TroubleKind::Refused,
            Cause::Replaced | Cause::KeepAliveTimeout | Cause::TokenExpired
                if report.event == Event::Disconnected =>
            {
                *count >= REPEATS_MIN && last.0.saturating_sub(first.0) / count < MINUTE_MS
            }
            cause => cause.is_problem(),
        };
        counts.then(|| Self {
            kind,
            cause: report.cause.label().into(),
            since: *last,
            last: *last,
            address: report.address().map(|address| address.to_string()),
        })
    }

    pub fn has_expired(&self, now: UnixMs) -> bool {
        now.0.abs_diff(self.last.0) > self.kind.lifetime_ms()
    }

    /// Whether the device has logged in since. Anybody can cause a refusal, so one of a connected device means nothing.
    pub fn is_solved(&self, presence: &Presence) -> bool {
        self.kind == TroubleKind::Refused
            && (presence.connected || presence.last_activity > self.last)
    }
}

impl Presence {
    /// The presence after a report of a trouble, or `None` if the report is not worth a write.
    pub fn with_trouble(&self, mut trouble: Trouble) -> Option<Self> {
        if trouble.is_solved(self) {
            return None;
        }
        if let Some(known) = &self.trouble {
            let is_same = (known.kind, &known.cause) == (trouble.kind, &trouble.cause);
            if trouble.last.0 < known.last.0 + if is_same { REFRESH_MS } else { REPLACE_MS } {
                return None;
            }
            if is_same {
                trouble.since = known.since;
            }
        }
        Some(Self { trouble: Some(Box::new(trouble)), ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(cause: &str, time: u64) -> Trouble {
        let time = UnixMs(time);
        Trouble {
            kind: TroubleKind::Refused,
            cause: cause.into(),
            since: time,
            last: time,
            address: None,
        }
    }

    #[test]
    fn a_repeated_refusal_is_rarely_written_and_keeps_its_start() {
        let refused = Presence::default().with_trouble(refusal("wrong_key", 10)).unwrap();
        for (cause, time, since) in [
            ("wrong_key", REFRESH_MS, None),
            ("wrong_key", REFRESH_MS + 10, Some(10)),
            ("disabled", REPLACE_MS + 10, Some(REPLACE_MS + 10)),
            ("disabled", REPLACE_MS, None),
        ] {
            let after = refused.with_trouble(refusal(cause, time));
            assert_eq!(
                after.map(|after| after.trouble.unwrap().since.0),
                since,
                "{cause} at {time}"
            );
        }
    }

    #[test]
    fn a_stranger_cannot_mark_a_working_device_as_refused() {
        let connected = Presence { connected: true, ..Presence::default() };
        let active = Presence { last_activity: UnixMs(11), ..Presence::default() };
        for presence in [connected, active] {
            assert_eq!(presence.with_trouble(refusal("wrong_key", 10)), None);
        }
    }
}
