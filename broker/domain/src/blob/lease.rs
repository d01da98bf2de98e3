//! Leases: exclusive write access to a blob for a time ("Lease Blob" on learn.microsoft.com). Event processors and Azure
//! Functions use them to distribute work. All times here are times of the lease clock.

use crate::time::UnixMs;

/// The name of the blob that has the lease of its container.
pub const CONTAINER_BLOB: &str = "";

/// Minimum and maximum duration of a finite lease, in seconds.
const SECONDS: std::ops::RangeInclusive<u32> = 15..=60;
/// Maximum break period, in seconds: the time for which a broken lease is still active.
const BREAK_SECONDS_MAX: u32 = 60;

/// A lease that was acquired and not released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Every write must send this id.
    pub id: String,
    /// Duration in seconds; `None` is infinite.
    pub seconds: Option<u32>,
    /// End of the lease, in milliseconds on the lease clock ([`Stamp::lease_clock`](super::Stamp::lease_clock)).
    pub until: u64,
    /// The lease was broken, so it cannot be renewed.
    pub broken: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The blob was never leased, or the lease was released.
    Available,
    /// The lease is active.
    Leased,
    Expired,
    /// The lease was broken and is active until its break period ends.
    Breaking,
    /// The lease was broken, and its break period has ended.
    Broken,
}

/// A request about a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Acquire the lease with this id. The duration is in seconds; `None` is infinite.
    Acquire(String, Option<u32>),
    /// Restart the duration of the lease with this id.
    Renew(String),
    /// Replace the first id with the second.
    Change(String, String),
    /// Release the lease with this id.
    Release(String),
    /// Break the lease, after at most this many seconds.
    Break(Option<u32>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// Another client has the lease.
    #[error("there is already a lease")]
    Present,
    /// There is no lease with this id.
    #[error("the lease id does not match the lease")]
    Mismatch,
    /// There is no lease to change or break.
    #[error("there is no lease")]
    Absent,
    #[error("the lease was broken")]
    Broken,
    #[error("there is a lease, and the request has no lease id")]
    IdMissing,
    /// There is a lease, and the request has another lease id.
    #[error("the lease id of the request does not match the lease")]
    IdMismatch,
    #[error("the request has a lease id, but there is no lease")]
    NotLeased,
    #[error("the lease of the request has ended")]
    Lost,
}

impl State {
    /// The value of the header `x-ms-lease-state`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Leased => "leased",
            Self::Expired => "expired",
            Self::Breaking => "breaking",
            Self::Broken => "broken",
        }
    }

    /// Returns whether only the holder of the lease may write.
    pub fn is_locked(self) -> bool {
        matches!(self, Self::Leased | Self::Breaking)
    }
}

/// The state of a lease at the time `now`.
pub fn state(lease: Option<&Lease>, now: UnixMs) -> State {
    match lease {
        None => State::Available,
        Some(lease) => match (lease.broken, now.0 < lease.until) {
            (false, true) => State::Leased,
            (false, false) => State::Expired,
            (true, true) => State::Breaking,
            (true, false) => State::Broken,
        },
    }
}

/// Checks whether a write that sends the lease id `id` is permitted.
pub fn check_write(lease: Option<&Lease>, id: Option<&str>, now: UnixMs) -> Result<(), LeaseError> {
    match (lease.filter(|_| state(lease, now).is_locked()), id) {
        (None, None) => Ok(()),
        (None, Some(_)) if lease.is_none() => Err(LeaseError::NotLeased),
        (None, Some(_)) => Err(LeaseError::Lost),
        (Some(_), None) => Err(LeaseError::IdMissing),
        (Some(lease), Some(id)) if lease.has_id(id) => Ok(()),
        (Some(_), Some(_)) => Err(LeaseError::IdMismatch),
    }
}

/// Checks whether a read that sends the lease id `id` is permitted. Reads without an id are always permitted.
pub fn check_read(lease: Option<&Lease>, id: Option<&str>, now: UnixMs) -> Result<(), LeaseError> {
    if id.is_some() { check_write(lease, id, now) } else { Ok(()) }
}

/// The lease of a blob after a write. An expired lease is removed, so it cannot be renewed after a write.
pub fn after_write(lease: Option<&Lease>, now: UnixMs) -> Option<Lease> {
    lease.filter(|_| state(lease, now).is_locked()).cloned()
}

impl Lease {
    /// `infinite` or `fixed`.
    pub fn duration(&self) -> &'static str {
        if self.seconds.is_none() { "infinite" } else { "fixed" }
    }

    /// Remaining seconds, rounded up.
    pub fn seconds_left(&self, now: UnixMs) -> u64 {
        self.until.saturating_sub(now.0).div_ceil(1000)
    }

    fn has_id(&self, id: &str) -> bool {
        self.id.eq_ignore_ascii_case(id)
    }
}

/// Applies an action. Returns the new lease of the blob.
pub fn act(lease: Option<Lease>, action: Action, now: UnixMs) -> Result<Option<Lease>, LeaseError> {
    let state = state(lease.as_ref(), now);
    let lease = match action {
        Action::Acquire(id, seconds) => {
            let may_acquire = match state {
                State::Available | State::Expired | State::Broken => true,
                State::Leased => lease.is_some_and(|lease| lease.has_id(&id)),
                State::Breaking => false,
            };
            if !may_acquire {
                return Err(LeaseError::Present);
            }
            return Ok(Some(Lease { id, seconds, until: end_time(now, seconds), broken: false }));
        }
        // Event processors recognize a lost lease only by this error.
        Action::Renew(_) | Action::Release(_) => lease.ok_or(LeaseError::Mismatch)?,
        Action::Change(..) | Action::Break(_) => lease.ok_or(LeaseError::Absent)?,
    };
    let is_permitted = match &action {
        // If the lease already has the new id, this is a retry: the client did not get the answer to its first request.
        Action::Change(id, new) => lease.has_id(id) || lease.has_id(new),
        Action::Renew(id) | Action::Release(id) => lease.has_id(id),
        Action::Break(_) | Action::Acquire(..) => true,
    };
    match action {
        _ if !is_permitted => Err(LeaseError::Mismatch),
        Action::Renew(_) | Action::Change(..) if lease.broken => Err(LeaseError::Broken),
        Action::Change(..) if state == State::Expired => Err(LeaseError::Absent),
        Action::Renew(_) => Ok(Some(Lease { until: end_time(now, lease.seconds), ..lease })),
        Action::Change(_, id) => Ok(Some(Lease { id, ..lease })),
        Action::Break(after) => {
            // By default, a finite lease ends at its normal time, and an infinite lease immediately. The request may
            // ask for a shorter time.
            let end = match (after, lease.seconds) {
                (None, None) if !lease.broken => now.0,
                (None, _) => lease.until,
                (Some(_), _) => lease.until.min(end_time(now, after)),
            };
            Ok(Some(Lease { until: end.max(now.0), broken: true, ..lease }))
        }
        Action::Release(_) | Action::Acquire(..) => Ok(None),
    }
}

/// The end of a duration that starts now. `None` is infinite.
fn end_time(now: UnixMs, seconds: Option<u32>) -> u64 {
    seconds.map_or(u64::MAX, |seconds| now.0.saturating_add(u64::from(seconds) * 1000))
}

/// Parses the header `x-ms-lease-duration`, in seconds. The value -1 is infinite.
pub fn parse_duration(text: &str) -> Option<Option<u32>> {
    match text {
        "-1" => Some(None),
        text => text.parse().ok().filter(|seconds| SECONDS.contains(seconds)).map(Some),
    }
}

/// Parses the header `x-ms-lease-break-period`, in seconds.
pub fn parse_break_period(text: &str) -> Option<u32> {
    text.parse().ok().filter(|seconds| *seconds <= BREAK_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies actions at times in seconds. Checks the state or the error after each.
    fn check(script: &[(u64, Action, Result<State, LeaseError>)]) {
        let mut lease = None;
        for (seconds, action, expected) in script {
            let now = UnixMs(seconds * 1000);
            let outcome = act(lease.clone(), action.clone(), now);
            let shown = outcome.as_ref().map(|lease| state(lease.as_ref(), now)).map_err(|e| *e);
            assert_eq!(shown, *expected, "{seconds}: {action:?}");
            lease = outcome.unwrap_or(lease);
        }
    }

    fn acquire(id: &str, seconds: Option<u32>) -> Action {
        Action::Acquire(id.into(), seconds)
    }

    #[test]
    fn lease_has_one_holder_until_it_expires() {
        use State::{Available, Leased};
        let renew = |id: &str| Action::Renew(id.into());
        check(&[
            (0, renew("a"), Err(LeaseError::Mismatch)),
            (0, Action::Release("a".into()), Err(LeaseError::Mismatch)),
            (0, Action::Change("a".into(), "b".into()), Err(LeaseError::Absent)),
            (0, acquire("a", Some(15)), Ok(Leased)),
            (14, acquire("b", Some(15)), Err(LeaseError::Present)),
            (14, renew("b"), Err(LeaseError::Mismatch)),
            (14, renew("A"), Ok(Leased)),
            (28, acquire("b", Some(15)), Err(LeaseError::Present)),
            (29, acquire("b", None), Ok(Leased)),
            (9999, renew("a"), Err(LeaseError::Mismatch)),
            (9999, Action::Change("b".into(), "c".into()), Ok(Leased)),
            (9999, Action::Change("b".into(), "c".into()), Ok(Leased)),
            (9999, Action::Change("b".into(), "d".into()), Err(LeaseError::Mismatch)),
            (9999, Action::Release("b".into()), Err(LeaseError::Mismatch)),
            (9999, Action::Release("c".into()), Ok(Available)),
        ]);
    }

    #[test]
    fn broken_lease_lasts_for_the_break_period_and_cannot_be_renewed() {
        use State::{Breaking, Broken, Leased};
        check(&[
            (0, Action::Break(None), Err(LeaseError::Absent)),
            (0, acquire("a", Some(60)), Ok(Leased)),
            (10, Action::Break(Some(20)), Ok(Breaking)),
            (29, acquire("b", None), Err(LeaseError::Present)),
            (29, Action::Renew("a".into()), Err(LeaseError::Broken)),
            (30, acquire("b", None), Ok(Leased)),
            (31, Action::Break(None), Ok(Broken)),
            (31, acquire("c", None), Ok(Leased)),
        ]);
    }

    #[test]
    fn a_leased_blob_is_written_by_its_holder_only() {
        let lease = act(None, acquire("a", Some(15)), UnixMs(0)).unwrap();
        let check = |id, now| check_write(lease.as_ref(), id, UnixMs(now));
        assert_eq!(check(Some("a"), 0), Ok(()));
        assert_eq!(check(None, 0), Err(LeaseError::IdMissing));
        assert_eq!(check(Some("b"), 0), Err(LeaseError::IdMismatch));
        assert_eq!(check(None, 15_000), Ok(()));
        assert_eq!(check_write(None, Some("a"), UnixMs(0)), Err(LeaseError::NotLeased));
        assert_eq!(check(Some("a"), 15_000), Err(LeaseError::Lost));
        let read = |id, now| check_read(lease.as_ref(), id, UnixMs(now));
        assert_eq!((read(None, 0), read(Some("a"), 0)), (Ok(()), Ok(())));
        assert_eq!(read(Some("b"), 0), Err(LeaseError::IdMismatch));
        assert_eq!(read(Some("a"), 15_000), Err(LeaseError::Lost));
    }

    #[test]
    fn durations_have_the_limits_of_azure() {
        let lengths = ["-1", "15", "60", "14", "61", "0", ""].map(parse_duration);
        assert_eq!(lengths, [Some(None), Some(Some(15)), Some(Some(60)), None, None, None, None]);
        assert_eq!(
            ["0", "60", "61", "-1"].map(parse_break_period),
            [Some(0), Some(60), None, None]
        );
    }
}
