//! The documents of the system partition. The bodies of jobs, imports and exports, and configurations use
//! the codec of [`ironhub_api`].

use bytes::Bytes;
use ironhub_api::requests::inspection::StoredPositions;
use ironhub_api::wire::{self, Value};
use ironhub_domain::HubError;
use ironhub_domain::configuration::StoredConfiguration;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::job::Job;
use ironhub_domain::job::transfer::TransferJob;
use ironhub_domain::kafka::GroupRecord;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::topics::{Account, RuleList};

use super::SystemRecords;
use crate::clock;
use crate::leader::random_values;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The body of a kind of document.
pub(in crate::leader) trait Body: Value {
    const KIND: DocumentKind;

    /// The id of its document.
    fn id(&self) -> &str;
}

impl Body for Job {
    const KIND: DocumentKind = DocumentKind::Job;

    fn id(&self) -> &str {
        self.id.as_str()
    }
}

impl Body for TransferJob {
    const KIND: DocumentKind = DocumentKind::Transfer;

    fn id(&self) -> &str {
        self.id.as_str()
    }
}

impl Body for StoredConfiguration {
    const KIND: DocumentKind = DocumentKind::Configuration;

    fn id(&self) -> &str {
        self.id.as_str()
    }
}

impl Body for StoredPositions {
    const KIND: DocumentKind = DocumentKind::Positions;

    fn id(&self) -> &str {
        &self.id
    }
}

impl Body for GroupRecord {
    const KIND: DocumentKind = DocumentKind::KafkaGroup;

    fn id(&self) -> &str {
        &self.name
    }
}

impl Body for Account {
    const KIND: DocumentKind = DocumentKind::Account;

    fn id(&self) -> &str {
        &self.name
    }
}

impl Body for RuleList {
    const KIND: DocumentKind = DocumentKind::TopicRules;

    fn id(&self) -> &str {
        "rules"
    }
}

/// Decodes the body of a document.
pub(in crate::leader) fn read<T: Body>(document: &Document) -> Result<T, HubError> {
    wire::decode(document.body.clone()).map_err(|error| {
        HubError::Internal(format!("{:?} {:?} cannot be read: {error}", T::KIND, document.id))
    })
}

impl SystemRecords<'_> {
    /// Creates or updates the document with this body; see [`Self::put_document`].
    pub(in crate::leader) async fn put_body<T: Body>(
        self,
        body: &T,
        mode: PutMode,
    ) -> Result<(), HubError> {
        self.put_document(T::KIND, body.id(), wire::encode(body).into(), mode).await.map(drop)
    }

    /// All documents of a kind, in the order of their ids.
    pub(crate) fn documents(self, kind: DocumentKind) -> Result<Vec<Document>, HubError> {
        records::documents(self.leader.state.store(), kind).map_err(hub_error)
    }

    /// Returns one document, or an error such as `JobNotFound` or `ConfigurationNotFound`.
    pub(crate) fn document(self, kind: DocumentKind, id: &str) -> Result<Document, HubError> {
        let document = records::document(self.leader.state.store(), kind, id).map_err(hub_error)?;
        document.ok_or_else(|| kind.not_found(id))
    }

    /// Creates or updates a document, depending on `mode`. The hub sets its ETag.
    ///
    /// Errors: the document exists or is missing, `PreconditionFailed`, `MessageTooLarge`, too many documents.
    pub(crate) async fn put_document(
        self,
        kind: DocumentKind,
        id: &str,
        body: Bytes,
        mode: PutMode,
    ) -> Result<Document, HubError> {
        let etag = random_values::generate(clock::now()).etag;
        let document = Document { id: id.to_owned(), etag, body, label: String::new() };
        let put = Command::PutDocument { kind, document, mode };
        match self.change_system(&put).await? {
            Outcome::Document(document) => Ok(document),
            other => Err(HubError::Internal(format!("unexpected outcome: {other:?}"))),
        }
    }

    /// Deletes a document. Returns `PreconditionFailed` if it was changed.
    pub(crate) async fn delete_document(
        self,
        kind: DocumentKind,
        id: &str,
        precondition: IfMatch,
    ) -> Result<(), HubError> {
        let delete = Command::DeleteDocument { kind, id: id.to_owned(), precondition };
        self.change_system(&delete).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use bytes::Bytes;
    use ironhub_domain::configuration::{ConfigurationId, ConfigurationRequest, put};
    use ironhub_domain::job::transfer::{TransferEvent, TransferRequest};
    use ironhub_domain::job::{JobEvent, JobId, JobRequest};
    use ironhub_domain::time::UnixMs;

    use super::*;

    fn document(id: &str, body: impl Into<Bytes>) -> Document {
        Document { id: id.into(), etag: "e".into(), body: body.into(), label: String::new() }
    }

    fn check_round_trip<T: Body + Debug + PartialEq>(body: &T) {
        assert_eq!(&read::<T>(&document(body.id(), wire::encode(body))).unwrap(), body);
    }

    #[test]
    fn all_states_of_a_job_can_be_read_back() {
        let twin = r#"{"type":"scheduleUpdateTwin","updateTwin":{"etag":"\"AAAA\"",
            "tags":{"b":1.50,"gone":null},"properties":{"desired":{}}},"queryCondition":"tags.a = 'é'",
            "startTime":"2026-11-22T20:13:21.631Z","maxExecutionTimeInSeconds":60}"#;
        let emptied = r#"{"type":"scheduleUpdateTwin","updateTwin":{"tags":null,
            "properties":{"desired":null}},"queryCondition":"*","maxExecutionTimeInSeconds":60}"#;
        let method = r#"{"type":"scheduleDeviceMethod","cloudToDeviceMethod":{"methodName":"m",
            "payload":{"x": [1, 2.25, "y"]},"responseTimeoutInSeconds":5,"connectTimeoutInSeconds":7}}"#;
        for body in [twin, emptied, method] {
            let now = UnixMs(1_795_378_401_700);
            let request = JobRequest::parse(JobId::new("j:1").unwrap(), body.as_bytes(), 1000);
            let mut job = Job::new(request.unwrap(), now);
            check_round_trip(&job);
            let with_event = Job { unsent_event: Some("c".into()), ..job.clone() };
            check_round_trip(&with_event);
            assert_eq!(with_event.json(), job.json(), "not visible to services");
            for event in [
                JobEvent::Begin,
                JobEvent::Targets { devices: 9 },
                JobEvent::Devices { started: 3, succeeded: 1, failed: 1 },
                JobEvent::Fail { reason: "because".into() },
            ] {
                job = job.after(event, UnixMs(now.0 + 5)).unwrap();
                check_round_trip(&job);
            }
        }
    }

    #[test]
    fn all_states_of_an_import_or_export_can_be_read_back() {
        let export = r#"{"type":"export","outputBlobContainerUri":"https://a/c?sig=s","outputBlobName":"x/y",
            "excludeKeysInExport":true,"includeConfigurations":true,"configurationsBlobName":"z"}"#;
        let import = r#"{"type":"import","inputBlobContainerUri":"https://a/i?sig=s",
            "outputBlobContainerUri":"https://a/o?sig=t"}"#;
        for body in [export, import] {
            let request = TransferRequest::parse(body.as_bytes()).unwrap();
            let mut job = TransferJob::new(JobId::new("j").unwrap(), request, UnixMs(7));
            check_round_trip(&job);
            for event in [
                TransferEvent::Begin,
                TransferEvent::Progress {
                    done: 5,
                    configurations_done: 3,
                    failed: 2,
                    percent: 40,
                    counts: None,
                },
                TransferEvent::Restart,
                TransferEvent::Progress {
                    done: 1,
                    configurations_done: 0,
                    failed: 1,
                    percent: 1,
                    counts: None,
                },
                TransferEvent::Fail { reason: "r".repeat(2000) },
            ] {
                job = job.after(event, UnixMs(9)).unwrap();
                check_round_trip(&job);
            }
            assert!(!job.json().to_string().contains("sig="), "not visible to services");
        }
    }

    #[test]
    fn all_states_of_a_configuration_can_be_read_back() {
        let id = ConfigurationId::new("cfg-1").unwrap();
        let text = br#"{"schemaVersion":"2.0","labels":{"a":"b"},"targetCondition":"tags.x = 1",
            "content":{"deviceContent":{"properties.desired.a":1.50,"properties.desired.b.c":[1]}},
            "priority":7,"metrics":{"queries":{"m":"SELECT deviceId FROM devices"}}}"#;
        let request = ConfigurationRequest::parse(id.clone(), text).unwrap();
        let new = put(None, 0, request, None, UnixMs(5)).unwrap();
        for (configuration, rolled_out) in
            [(Some(new.clone()), false), (Some(new), true), (None, false)]
        {
            check_round_trip(&StoredConfiguration { id: id.clone(), configuration, rolled_out });
        }
    }

    #[test]
    fn an_invalid_body_is_an_internal_error() {
        for body in [
            "",
            "{}",
            r#"{"type":"scheduleUpdateTwin","updateTwin":{"tags":{}}}"#,
            r#"{"type":"export","outputBlobContainerUri":"https://a/c?sig=s"}"#,
        ] {
            let document = document("j", body);
            assert!(matches!(read::<Job>(&document), Err(HubError::Internal(_))), "{body}");
            assert!(matches!(read::<TransferJob>(&document), Err(HubError::Internal(_))), "{body}");
        }
    }
}
