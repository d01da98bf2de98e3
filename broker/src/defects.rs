//! Deliberate defects, with which the tests in `hub/moves/` prove that they can fail. None exists outside tests.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    PatchAppliedTwice,
    OlderEpochAccepted,
    EpochReused,
    OutdatedLoginAccepted,
    ResumingSessionOffline,
    HeldLockReleased,
    UnlistedLockKept,
    CreditDoubled,
    DisconnectedAtMove,
    OldAttachmentAccepted,
    MethodRunTwice,
    RevokedSessionResumed,
    NewerReceiverEvicted,
    FactsNotSpread,
    ReadBarrierSkipped,
    AbsentPartitionOmitted,
    CredentialCheckedLocally,
    FormerLeaderCalls,
    TaskOutlivesTerm,
}

#[cfg(test)]
thread_local! {
    /// A test runs all its nodes on its own thread.
    pub(crate) static SEEDED: std::cell::Cell<Option<Defect>> = const { std::cell::Cell::new(None) };
}

impl Defect {
    #[inline]
    pub(crate) fn is_seeded(self) -> bool {
        #[cfg(test)]
        return SEEDED.get() == Some(self);
        #[cfg(not(test))]
        false
    }
}
