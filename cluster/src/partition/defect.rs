//! Defects that can be switched on, so that tests prove that the simulator notices them.
//!
//! Without the feature `testing` none can be switched on and every question is a constant `false`.

/// One deliberate defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A proposal is answered when it is handed to the log, before the log is on disk.
    AckBeforeSync,
    /// The applied index is not in the batch of the state that it describes, so a restart applies entries again.
    ApplyTwice,
    /// Answers are matched by index only, and not by term.
    IgnoreTerm,
    /// Entries that a finished log write commits are sometimes not applied.
    DropAfterPersist,
    /// After a restart the state machine assigns sequence numbers again. (A defect of the state machine.)
    ReuseSequence,
    /// A vote is sent before it is on disk.
    VoteBeforeSync,
    /// A follower acknowledges entries before they are on disk.
    FollowerAckBeforeSync,
    /// Only the term is stored, not the vote.
    ForgetVote,
    /// After a snapshot the log is reset before the state is flushed.
    LogBeforeState,
    /// The log is cut behind applied state that is not flushed.
    CompactAhead,
    /// A node reports that it leads before it has applied the entries of earlier leaders.
    LeadBeforeApplied,
    /// Commands that were queued when leadership was lost are proposed in a later term.
    QueueSurvives,
    /// Appends with a gap are sent and accepted, as `batch_append` of raft 0.7.0 makes them.
    AppendWithGap,
    /// The leader answers reads without asking a quorum.
    ReadWithoutQuorum,
    /// The leader answers reads for as long as it believes that nobody else was elected. A pause makes that wrong.
    LeaseRead,
    /// A leader that was paused goes on as if no time had passed.
    LeadAfterPause,
    /// A proposal is accepted although another leadership decided it.
    AcceptOldTerm,
    /// A node that lost its disk goes on under its old replica id. (A defect of the simulated operator.)
    TrustNewDisk,
    /// Each part of a snapshot comes from another view of the state.
    MixedSnapshot,
    /// Rows that the sender of a snapshot no longer has stay.
    KeepOldRows,
    /// An unfinished snapshot counts as complete after a restart.
    TrustPartialState,
    /// A heartbeat commits entries of a follower that may differ from those of the leader.
    CommitUnmatched,
    /// A former leader that hears nothing of its last entries for a while reports that they were dropped.
    GuessDropped,
    /// The leader offers a snapshot once, and not again if the offer or its answer is lost.
    OfferOnce,
    /// The end of a membership change becomes durable with the next entries, and counts as finished before.
    ForgetMembers,
    /// A node continues with a disk that was set back to an older copy.
    TrustOldDisk,
}

impl Defect {
    /// All of them.
    pub const ALL: [Defect; 26] = [
        Defect::AckBeforeSync,
        Defect::ApplyTwice,
        Defect::IgnoreTerm,
        Defect::DropAfterPersist,
        Defect::ReuseSequence,
        Defect::VoteBeforeSync,
        Defect::FollowerAckBeforeSync,
        Defect::ForgetVote,
        Defect::LogBeforeState,
        Defect::CompactAhead,
        Defect::LeadBeforeApplied,
        Defect::QueueSurvives,
        Defect::AppendWithGap,
        Defect::ReadWithoutQuorum,
        Defect::LeaseRead,
        Defect::LeadAfterPause,
        Defect::AcceptOldTerm,
        Defect::TrustNewDisk,
        Defect::MixedSnapshot,
        Defect::KeepOldRows,
        Defect::TrustPartialState,
        Defect::CommitUnmatched,
        Defect::GuessDropped,
        Defect::OfferOnce,
        Defect::ForgetMembers,
        Defect::TrustOldDisk,
    ];
}

/// The defect that is switched on, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct Defects {
    #[cfg(feature = "testing")]
    on: Option<Defect>,
}

impl Defects {
    /// Switches one defect on.
    #[cfg(feature = "testing")]
    pub fn new(defect: Option<Defect>) -> Self {
        Self { on: defect }
    }

    /// Whether this defect is switched on.
    #[cfg(feature = "testing")]
    pub fn has(&self, defect: Defect) -> bool {
        self.on == Some(defect)
    }

    /// Whether this defect is switched on.
    #[cfg(not(feature = "testing"))]
    #[inline(always)]
    pub fn has(&self, _defect: Defect) -> bool {
        false
    }
}
