//! Defects that can be switched on, so that tests prove that the simulator notices them.
//!
//! Without the feature `testing`, no defect can be switched on and [`Defects::has`] is the constant `false`.

/// One deliberate defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A proposal is answered when it is handed to the log, before the log is on disk.
    AckBeforeSync,
    /// The applied index is not in the batch of the state that it describes, so a restart applies entries again.
    ApplyTwice,
    /// Answers are matched by index only, and not by term.
    IgnoreTerm,
    /// Entries that become committed when a log write finishes are sometimes not applied.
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
    /// The log is compacted up to applied state that is not flushed yet.
    CompactAhead,
    /// A node reports that it leads before it has applied the entries of earlier leaders.
    LeadBeforeApplied,
    /// Commands that were queued when leadership was lost are proposed in a later term.
    QueueSurvives,
    /// Appends with a gap are sent and accepted. `batch_append` of raft 0.7.0 creates such appends.
    AppendWithGap,
    /// The leader answers reads without asking a quorum.
    ReadWithoutQuorum,
    /// The leader answers reads without a quorum while its lease lasts. This is wrong after a pause of the process.
    LeaseRead,
    /// A leader that was paused goes on as if no time had passed.
    LeadAfterPause,
    /// A proposal is accepted although it was made for an earlier term.
    AcceptOldTerm,
    /// A node that lost its disk continues with its old replica id. (A defect of the simulated operator.)
    TrustNewDisk,
    /// Each part of a snapshot comes from another view of the state.
    MixedSnapshot,
    /// A snapshot does not delete the rows that its sender no longer has.
    KeepOldRows,
    /// An unfinished snapshot counts as complete after a restart.
    TrustPartialState,
    /// A heartbeat commits entries of a follower that may differ from those of the leader.
    CommitUnmatched,
    /// The same for a message that carries only the commit index.
    AnnounceUnmatched,
    /// A former leader reports its last entries as dropped if their outcome is still unknown after a timeout.
    GuessDropped,
    /// The leader offers a snapshot once, and not again if the offer or its answer is lost.
    OfferOnce,
    /// A membership change counts as finished before its commit index is durable.
    ForgetMembers,
    /// A node continues with a disk that was rolled back to an older copy.
    TrustOldDisk,
    /// The record store gets an applied index before the segment files with its events are synced.
    RecordsBeforeSegments,
    /// The directory of the segment files is not synced.
    ForgetSegmentNames,
    /// A segment file is deleted before the deletion of its rows is flushed.
    DeleteBeforeFlush,
    /// The checksums of rows in segment files are not compared.
    IgnoreChecksum,
    /// A segment ends at its first row that is damaged or missing.
    SkipDamagedRows,
    /// A checkpoint continues after a failed sync of a segment file.
    IgnoreFailedSync,
    /// A checkpoint continues after a failed write to a segment file.
    IgnoreFullDisk,
    /// At the start, a segment file keeps the bytes after its stored length.
    KeepSegmentTails,
    /// At the start, segment files that no stream has are ignored.
    KeepUnknownSegments,
    /// At the start, a segment file that is too short is accepted.
    TrustShortSegment,
    /// The store has room however many rows wait for a checkpoint.
    UnlimitedBuffer,
    /// A checkpoint keeps any number of segment files open.
    UnlimitedOpenFiles,
    /// The thread that writes a batch also makes the checkpoint.
    CheckpointInWrite,
    /// Heartbeats and votes use the connection of the log entries.
    HeartbeatBehindEntries,
}

impl Defect {
    /// All defects.
    pub const ALL: [Defect; 41] = [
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
        Defect::AnnounceUnmatched,
        Defect::GuessDropped,
        Defect::OfferOnce,
        Defect::ForgetMembers,
        Defect::TrustOldDisk,
        Defect::RecordsBeforeSegments,
        Defect::ForgetSegmentNames,
        Defect::DeleteBeforeFlush,
        Defect::IgnoreChecksum,
        Defect::SkipDamagedRows,
        Defect::IgnoreFailedSync,
        Defect::IgnoreFullDisk,
        Defect::KeepSegmentTails,
        Defect::KeepUnknownSegments,
        Defect::TrustShortSegment,
        Defect::UnlimitedBuffer,
        Defect::UnlimitedOpenFiles,
        Defect::CheckpointInWrite,
        Defect::HeartbeatBehindEntries,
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
