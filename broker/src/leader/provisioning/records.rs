//! Reads and writes the documents of provisioning. Their bodies use the codec of [`ironhub_api`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ironhub_api::requests::reads::CountDocuments;
use ironhub_api::wire::{self, Value};
use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Command;
use ironhub_domain::provisioning::{Registration, RegistrationId};
use ironhub_domain::registry::{IfMatch, PutMode};

use super::Provisioner;
use crate::clock;
use crate::leader::random_values;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Time for which a count of registrations is used again.
const COUNT_REUSE_TIME: Duration = Duration::from_secs(1);
/// Time after which the count of a group is forgotten.
const COUNT_KEPT_TIME: Duration = Duration::from_secs(3600);
/// The registrations of this many seconds may have been stored since a count: those that were running, and those that began later.
const COUNT_MARGIN_SECONDS: u64 = 4;

/// The last count of the registrations with one label.
pub(super) struct RegistrationCount {
    time: Instant,
    partitions: Vec<u64>,
}

impl RegistrationCount {
    fn is_far_below(&self, max: u64, per_second: u64) -> bool {
        let margin = COUNT_MARGIN_SECONDS * per_second;
        self.time.elapsed() < COUNT_REUSE_TIME && self.partitions.iter().sum::<u64>() + margin < max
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
    /// Asks all partitions, unless the last count was too far below `max` for the rate limit to let the hub reach it. A partition
    /// without a leader counts as it did the last time, so that the devices of the others can still register.
    pub(super) async fn has_registrations(self, label: &str, max: u64) -> bool {
        let rate = self.leader.facts().settings.load().provisioning.registrations_per_second;
        let rate = u64::from(rate) * self.leader.state.links.nodes().len() as u64;
        let known = &self.leader.state.provisioning.counts;
        let mut counts = match known.lock().get(label) {
            Some(last) if last.is_far_below(max, rate) => return false,
            Some(last) => last.partitions.clone(),
            None => Vec::new(),
        };
        counts.resize(self.leader.partition_count() as usize, 0);
        let time = Instant::now();
        let calls = self.leader.device_partitions().map(|partition| {
            self.leader.try_call(CountDocuments {
                partition,
                kind: DocumentKind::Registration,
                label: label.to_owned(),
            })
        });
        for (count, reply) in counts.iter_mut().zip(join_all(calls).await) {
            *count = reply.unwrap_or(*count);
        }
        let sum: u64 = counts.iter().sum();
        let mut known = known.lock();
        known.retain(|_, last| last.time.elapsed() < COUNT_KEPT_TIME);
        known.insert(label.to_owned(), RegistrationCount { time, partitions: counts });
        sum >= max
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
