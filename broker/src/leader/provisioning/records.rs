//! Reads and writes the documents of provisioning. Their bodies use the codec of [`ironhub_api`].

use std::sync::Arc;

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

    /// The number of documents in all device partitions: those with a label, or all if it is empty. The replicas on this node may lag.
    pub(super) fn count_documents(self, kind: DocumentKind, label: &str) -> Result<u64, HubError> {
        let counts = self.leader.device_partitions().map(|partition| {
            records::count_documents(self.leader.state.store(), partition, kind, label)
        });
        counts.sum::<Result<u64, _>>().map_err(hub_error)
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
