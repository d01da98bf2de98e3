//! The documents of [losses](ironhub_domain::loss).

use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::loss::{Loss, LossReport, StoredLoss};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;

use super::SystemRecords;
use crate::clock;
use crate::leader::internal_error;
use crate::metrics::hub::{self as meters, GaugeSet};
use crate::partition::reader::hub_error;
use crate::partition::records;

impl SystemRecords<'_> {
    pub(in crate::leader) async fn record_loss(self, report: &LossReport) -> Result<(), HubError> {
        let add = |stored: StoredLoss| stored.with_report(report, clock::now());
        self.change_loss(&report.id(), add).await.map(drop)
    }

    pub(in crate::leader) async fn dismiss_loss(self, id: &str) -> Result<bool, HubError> {
        let dismiss =
            |stored: StoredLoss| stored.open().is_some().then(|| stored.dismissed(clock::now()));
        self.change_loss(id, dismiss).await
    }

    pub(in crate::leader) fn list_losses(self) -> Result<Vec<Loss>, HubError> {
        let mut losses = Vec::new();
        for document in self.documents(DocumentKind::Loss)? {
            losses.extend(parse(&document)?.open().cloned());
        }
        losses.sort_by_key(|loss| loss.since);
        Ok(losses)
    }

    /// Updates the gauge and deletes obsolete documents, until dropped.
    pub(super) async fn follow_losses(self) {
        let gauges = GaugeSet::new();
        loop {
            if let Ok(losses) = self.list_losses() {
                gauges.set_losses(&losses);
            }
            if let Err(error) = self.delete_obsolete_losses().await {
                tracing::debug!(%error, "failed to delete dismissed losses");
            }
            clock::sleep_aligned(meters::INTERVAL).await;
        }
    }

    async fn delete_obsolete_losses(self) -> Result<(), HubError> {
        let _lock = self.leader.system()?.losses.lock().await;
        for document in self.documents(DocumentKind::Loss)? {
            if parse(&document)?.is_obsolete(clock::now()) {
                self.delete_document(DocumentKind::Loss, &document.id, IfMatch::Any).await?;
            }
        }
        Ok(())
    }

    /// Stores the result of `change`, and returns whether it had one.
    async fn change_loss(
        self,
        id: &str,
        change: impl FnOnce(StoredLoss) -> Option<StoredLoss>,
    ) -> Result<bool, HubError> {
        self.leader.cluster_version().require(ClusterVersion::V0_3, "the list of losses")?;
        let _lock = self.leader.system()?.losses.lock().await;
        let document = records::document(self.leader.state.store(), DocumentKind::Loss, id);
        let before = document.map_err(hub_error)?.as_ref().map(parse).transpose()?;
        let Some(after) = change(before.unwrap_or_default()) else { return Ok(false) };
        let body = serde_json::to_vec(&after).map_err(internal_error)?;
        let mode = PutMode::CreateOrUpdate(IfMatch::Any);
        self.put_document(DocumentKind::Loss, id, body.into(), mode).await.map(|_| true)
    }
}

fn parse(document: &Document) -> Result<StoredLoss, HubError> {
    serde_json::from_slice(&document.body).map_err(internal_error)
}
