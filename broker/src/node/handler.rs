//! Answers the other nodes, and the nodes that want to join the hub.

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_domain::HubError;
use ironhub_peer::Handler;
use ironhub_peer::IncomingStream;
use ironhub_peer::join::{Grant, JoinRequest, Refusal};
use serde_json::Value;

use super::calls::TransferLeader;
use super::calls::{
    self, Announce, Call, ChangeReplicas, GetDigest, GetReport, GetStatus, HubStatus, ReportDamage,
    SetDraining,
};
use super::cluster::Cluster;
use super::shared_files::SharedFiles;
use super::{diagnostics, files};
use crate::clock;
use crate::leader::stored_settings;

#[async_trait]
impl Handler for Cluster {
    async fn call(&self, from: NodeId, method: &str, body: Bytes) -> Result<Bytes, String> {
        match method {
            GetReport::METHOD => calls::answer::<GetReport>(&self.report()),
            GetStatus::METHOD => calls::answer::<GetStatus>(&HubStatus {
                cluster: Value::clone(&self.status.load()),
                time: clock::now().0,
                backup: self.backups.ids().pop(),
                clock_history: clock::history().map(|history| history.to_json()),
                ticket_keys: self.tickets.current().iter().map(hex::encode).collect(),
            }),
            Announce::METHOD => {
                let Announce { address, zone } = calls::read(body)?;
                self.change::<HubError>(|hub| Ok(hub.announce(from, &address, &zone)))
                    .await
                    .map_err(|error| error.to_string())?;
                calls::answer::<Announce>(&())
            }
            ChangeReplicas::METHOD => {
                self.change_replicas(&calls::read(body)?)?;
                calls::answer::<ChangeReplicas>(&())
            }
            SetDraining::METHOD => {
                let SetDraining { draining } = calls::read(body)?;
                self.drain(draining)?;
                calls::answer::<SetDraining>(&())
            }
            TransferLeader::METHOD => {
                self.move_leader(self.node, &calls::read(body)?).await?;
                calls::answer::<TransferLeader>(&())
            }
            GetDigest::METHOD => {
                calls::answer::<GetDigest>(&self.digest(&calls::read(body)?).await?)
            }
            ReportDamage::METHOD => {
                self.report_damage(&calls::read(body)?);
                calls::answer::<ReportDamage>(&())
            }
            _ if diagnostics::METHODS.contains(&method) => diagnostics::answer(method, body),
            _ if files::METHODS.contains(&method) => self.answer_for_files(method, body).await,
            _ => Err(format!("this version does not know the call {method:?}")),
        }
    }

    async fn admit(&self, request: JoinRequest) -> Result<Grant, Refusal> {
        match self.leader() {
            Some(leader) if leader == self.node => {
                self.admit_to_hub(&request).await.map_err(|AdmitError(refusal)| refusal)
            }
            leader => Err(Refusal::NotLeader(leader)),
        }
    }

    fn on_stream(&self, stream: IncomingStream) {
        self.link_entry.serve(stream);
    }
}

impl Cluster {
    async fn admit_to_hub(&self, request: &JoinRequest) -> Result<Grant, AdmitError> {
        let is_up = self.report_of(request.node).await.is_some();
        let admission = self.change::<AdmitError>(|membership| {
            if self.locking_out.try_lock().is_err() {
                return Err(Refusal::Retry("the hub is replacing its join token".into()).into());
            }
            Ok(membership.admit(request, is_up)?)
        });
        let membership = admission.await?;
        let (settings, _) = stored_settings::load(&*self.store)?.ok_or_else(hub_is_starting)?;
        let files = SharedFiles::load(&*self.store).map_err(|_| hub_is_starting())?;
        if !files.is_complete() {
            return Err(hub_is_starting().into());
        }
        let entry = membership.nodes.get(&request.node.0).ok_or_else(hub_is_starting)?;
        tracing::info!(
            node = request.node.0,
            address = request.address,
            "node admitted to the hub"
        );
        Ok(Grant {
            hub: self.hub,
            incarnation: entry.incarnation.into(),
            partitions: self.partitions,
            hostname: settings.hostname,
            members: membership.members(),
            secrets: files.encode().map_err(|error| Refusal::Retry(format!("{error:#}")))?,
        })
    }
}

fn hub_is_starting() -> Refusal {
    Refusal::Retry("the hub is starting".into())
}

/// Why a node is not admitted now.
struct AdmitError(Refusal);

impl From<Refusal> for AdmitError {
    fn from(refusal: Refusal) -> Self {
        Self(refusal)
    }
}

impl From<HubError> for AdmitError {
    fn from(error: HubError) -> Self {
        Self(Refusal::Retry(error.to_string()))
    }
}
