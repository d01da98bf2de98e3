//! Deletes the feedback and the file notifications of a partition after their time to live. Their queue does that only while
//! a service receives them.

use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::Command;
use ironhub_domain::time::UnixMs;

use crate::clock;
use crate::leader::context::PartitionContext;
use crate::leader::run_blocking;
use crate::partition::records;

const CHECK_EVERY: Duration = Duration::from_secs(30);

/// Maximum number of notices in one command.
const PAGE: usize = 1024;

/// Runs until dropped.
pub(in crate::leader) async fn expire_notices(context: &Arc<PartitionContext>) {
    loop {
        clock::sleep_aligned(CHECK_EVERY).await;
        if let Err(error) = delete_expired(context).await {
            tracing::debug!(partition = %context.id(), %error, "failed to delete expired notices");
        }
    }
}

pub(in crate::leader) async fn delete_expired(
    context: &Arc<PartitionContext>,
) -> Result<(), HubError> {
    // Without a lease, the times to live may be outdated.
    if !context.facts().condition.lease.is_valid() {
        return Err(HubError::Busy);
    }
    let settings = context.facts().settings.load_full();
    for (kind, queue) in [
        (NoticeKind::Feedback, settings.feedback),
        (NoticeKind::FileUpload, settings.file_notifications),
    ] {
        let ttl = queue.ttl_seconds.saturating_mul(1000);
        let expired = UnixMs(clock::cautious_now(ttl).0.saturating_sub(ttl));
        let mut from = 0;
        loop {
            let reader = context.clone();
            let read =
                move || reader.read(|store, id| records::notices(store, id, kind, from, PAGE));
            let page = run_blocking(read).await??;
            let old = page.iter().filter(|(_, notice)| notice.at() <= expired);
            let sequences = Vec::from_iter(old.map(|(sequence, _)| *sequence));
            let Some(last) = sequences.last() else { break };
            from = last + 1;
            context.partition().change(&Command::DropNotices { kind, sequences }).await?;
        }
    }
    Ok(())
}
