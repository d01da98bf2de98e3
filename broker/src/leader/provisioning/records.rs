//! Reads and writes the documents of provisioning. Their bodies use the codec of [`ironhub_api`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use ironhub_api::requests::reads::{CountDocuments, CountInReplica};
use ironhub_api::wire::{self, Value};
use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Command;
use ironhub_domain::provisioning::{Registration, RegistrationId};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;

use super::Provisioner;
use crate::clock;
use crate::leader::random_values;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Time for which a count of registrations is used again.
const COUNT_REUSE_TIME: Duration = Duration::from_secs(1);
/// The registrations of this many seconds may have been stored since a count: those that were running, and those that began later.
const COUNT_MARGIN_SECONDS: u64 = 4;

/// The last count of the registrations with one label.
pub(super) struct RegistrationCount {
    time: Instant,
    sum: u64,
}

impl RegistrationCount {
    fn is_far_below(&self, max: u64, per_second: u64) -> bool {
        let margin = COUNT_MARGIN_SECONDS * per_second;
        self.time.elapsed() < COUNT_REUSE_TIME && self.sum + margin < max
    }
}

pub(super) fn decode<T: Value>(document: &Document) -> Result<T, HubError> {
    Ok(wire::decode(document.body.clone())?)
}

pub(super) fn decode_all<T: Value>(documents: &[Document]) -> Result<Arc<Vec<T>>, HubError> {
    documents.iter().map(decode).collect::<Result<_, _>>().map(Arc::new)
}

impl Provisioner<'_> {
    /// Reads a document from the replica on this node, which is current only if it leads its partition.
    pub(super) fn load_document(
        self,
        kind: DocumentKind,
        id: &RegistrationId,
    ) -> Result<Option<Document>, HubError> {
        let partition = if kind.is_partitioned() {
            self.leader.state.partition_of(id.key())
        } else {
            PartitionId::System
        };
        records::document_in(self.leader.state.store(), partition, kind, id.key().as_str())
            .map_err(hub_error)
    }

    pub(super) fn load<T: Value>(
        self,
        kind: DocumentKind,
        id: &RegistrationId,
    ) -> Result<Option<T>, HubError> {
        self.load_document(kind, id)?.as_ref().map(decode).transpose()
    }

    /// Stores a document with the ETag `etag`, if it still has the ETag `before`, or does not exist if that is `None`.
    pub(super) async fn store(
        self,
        kind: DocumentKind,
        id: &RegistrationId,
        body: &impl Value,
        label: &str,
        etag: &str,
        before: Option<&str>,
    ) -> Result<(), HubError> {
        let body = wire::encode(body).into();
        let document = Document {
            id: id.key().to_string(),
            etag: etag.to_owned(),
            body,
            label: label.to_owned(),
        };
        let mode = before
            .map_or(PutMode::Create, |etag| PutMode::Update(IfMatch::Tags(vec![etag.to_owned()])));
        self.change_document(kind, id, Command::PutDocument { kind, document, mode }).await
    }

    pub(in crate::leader) async fn delete_record(
        self,
        kind: DocumentKind,
        id: &RegistrationId,
        precondition: IfMatch,
    ) -> Result<(), HubError> {
        let delete = Command::DeleteDocument { kind, id: id.key().to_string(), precondition };
        self.change_document(kind, id, delete).await
    }

    /// Stores a registration, unless it was changed since it was read.
    pub(super) async fn store_registration(
        self,
        registration: &mut Registration,
    ) -> Result<(), HubError> {
        let fresh = random_values::generate(clock::now());
        let before = std::mem::replace(&mut registration.etag, fresh.etag);
        registration.updated = fresh.now;
        let before = Some(before.as_str()).filter(|etag| !etag.is_empty());
        let Registration { id, etag, enrollment, .. } = &*registration;
        self.store(DocumentKind::Registration, id, &*registration, enrollment.share(), etag, before)
            .await
    }

    /// The number of documents in all device partitions.
    pub(super) async fn count_documents(self, kind: DocumentKind) -> Result<u64, HubError> {
        let count = |partition| CountDocuments { partition, kind, label: String::new() };
        Ok(self.leader.call_partitions(count).await?.into_iter().sum())
    }

    /// Whether the hub has `max` registrations: with this label, or with any if it is empty.
    ///
    /// Asks all partitions, unless the last count was too far below `max` for the rate limit to let the hub reach it. Fails if a
    /// partition cannot be counted.
    pub(super) async fn has_registrations(self, label: &str, max: u64) -> Result<bool, HubError> {
        let rate = self.leader.facts().settings.load().provisioning.registrations_per_second;
        let rate = u64::from(rate) * self.leader.state.links.nodes().len() as u64;
        let known = &self.leader.state.provisioning.counts;
        if known.lock().get(label).is_some_and(|last| last.is_far_below(max, rate)) {
            return Ok(false);
        }
        let time = Instant::now();
        let counts = self
            .leader
            .device_partitions()
            .map(|partition| self.count_registrations(partition, label));
        let sum: u64 = try_join_all(counts).await?.into_iter().sum();
        let mut known = known.lock();
        known.retain(|_, last| last.time.elapsed() < COUNT_REUSE_TIME);
        known.insert(label.to_owned(), RegistrationCount { time, sum });
        Ok(sum >= max)
    }

    /// Without a leader, a partition gets no registrations. Its remaining replicas then answer, so that the devices of the others
    /// can still register.
    async fn count_registrations(
        self,
        partition: PartitionId,
        label: &str,
    ) -> Result<u64, HubError> {
        let kind = DocumentKind::Registration;
        let request = CountDocuments { partition, kind, label: label.to_owned() };
        let error = match self.leader.try_call(request).await {
            Err(error) if self.leader.cluster_version() >= ClusterVersion::V0_3 => error,
            result => return result,
        };
        let calls = self.leader.state.links.nodes().into_iter().map(|node| {
            self.leader.try_call(CountInReplica { node, partition, kind, label: label.to_owned() })
        });
        join_all(calls).await.into_iter().flatten().max().ok_or(error)
    }

    async fn change_document(
        self,
        kind: DocumentKind,
        id: &RegistrationId,
        command: Command,
    ) -> Result<(), HubError> {
        let outcome = if kind.is_partitioned() {
            self.leader.change_partition(self.leader.state.partition_of(id.key()), &command).await
        } else {
            self.leader.system_records().change_system(&command).await
        };
        outcome.map(drop)
    }
}

#[cfg(test)]
mod tests;
