//! Answers the calls of other nodes, and the nodes that want to join the hub.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_api::replies::Json;
use ironhub_api::replies::cluster::{ClusterStatus, ReplicaComparison};
use ironhub_api::replies::diagnostics::{LogEntry, NodeLogLevel};
use ironhub_api::wire::{self, Member};
use ironhub_cluster::partition::HubId;
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::Figures;
use ironhub_domain::version::ClusterVersion;
use ironhub_peer::join::{Grant, JoinRequest, Purpose, Refusal};
use ironhub_peer::{Handler, IncomingStream};

use super::calls::*;
use crate::blob::files::Verification;
use crate::leader::system::stored_settings;
use crate::node::admin::diagnostics;
use crate::node::admin::monitor::MonitorReport;
use crate::node::cluster::Cluster;
use crate::node::keys::shared_files::SharedFiles;
use crate::node::members::removal;
use crate::node::replicas::files::FILE_METHOD;
use crate::node::replicas::{comparison, placement};

/// A question to a node. [`Cluster::call`] sends it.
pub(crate) trait NodeCall: Member + Clone + Send + Sync {
    const METHOD: &'static str;
    /// How long to wait for another node.
    const TIME: Duration;
    type Reply: Member + Send;

    fn answer(
        self,
        cluster: &Cluster,
        from: NodeId,
    ) -> impl Future<Output = Result<Self::Reply, String>> + Send;
}

/// Each row has a message, its method, its time limit in seconds, the type of its reply, and the code that answers it.
macro_rules! calls {
    (|$cluster:ident, $from:ident, $call:ident|
        $($name:ident($method:literal, $seconds:expr) -> $reply:ty = $answer:expr;)*
    ) => {
        $(impl NodeCall for $name {
            const METHOD: &'static str = $method;
            const TIME: Duration = Duration::from_secs($seconds);
            type Reply = $reply;

            #[allow(unused_variables)]
            async fn answer(self, $cluster: &Cluster, $from: NodeId) -> Result<$reply, String> {
                let $call = self;
                $answer
            }
        })*

        async fn dispatch(cluster: &Cluster, from: NodeId, method: &str, body: Bytes) -> Result<Bytes, String> {
            match method {
                $($method => {
                    let call: $name = wire::decode(body).map_err(|error| format!("{method}: {error}"))?;
                    Ok(wire::encode(&call.answer(cluster, from).await?).into())
                })*
                FILE_METHOD => cluster.files().answer(body).await,
                _ => Err(format!("this version does not know the call {method:?}")),
            }
        }
    };
}

calls! { |cluster, from, call|
    GetReport("report", 1) -> Report = Ok(cluster.report());
    GetStatus("status", 1) -> LeaderStatus = cluster.leader_status(from);
    GetCluster("cluster", 1) -> Json<ClusterStatus> = Ok(Json(ClusterStatus::clone(&*cluster.overview().of_leader()?)));
    Reconcile("reconcile", 1) -> Vec<(PartitionId, u64)> = placement::take_step(cluster, &call).map_err(|error| format!("{error:#}"));
    CompareReplicas("compare", 12 * 3600) -> Json<ReplicaComparison> = Ok(Json(comparison::verify(cluster, call.partition).await));
    Announce("announce", 5) -> () = {
        let change = cluster.members().change(|hub| Ok(hub.announce(from, &call.address, &call.zone, &call.host)));
        change.await.map(drop).map_err(|error: HubError| error.to_string())
    };
    AdoptVersion("adopt-version", 1) -> () = {
        let version = ClusterVersion(call.version.try_into().map_err(|_| "invalid version")?);
        cluster.replicas().system().map(|system| system.adopt_version(version)).map_err(|error| error.to_string())
    };
    ChangeReplicas("change-replicas", 1) -> () = cluster.replicas().change_replicas(&call, &cluster.config().data_dir);
    SetDraining("drain", 1) -> () = cluster.replicas().drain(call.draining);
    TransferLeader("transfer-leader", 1) -> () =
        cluster.replicas().transfer_leader(&call).map_err(|error| error.to_string());
    // The background comparison of a large partition takes hours. A replica that is beyond the index returns its own.
    GetDigest("digest", 12 * 3600) -> Result<String, u64> = cluster.replicas().digest(&call).await;
    ReportDamage("report-damage", 1) -> () = {
        cluster.replicas().report_damage(&call);
        Ok(())
    };
    VerifyFiles("verify-files", 3600) -> Verification =
        cluster.files().verify(call.first..=call.last).await.map_err(|error| error.to_string());
    OpenView("open-view", 10) -> () = cluster.views().open(cluster, call).await.map_err(|error| error.to_string());
    ReadView("read-view", 20) -> ViewRows = cluster.views().read(call).await;
    ReadDeviceLog("device-log", 1) -> Json<Vec<LogEntry>> =
        Ok(Json(diagnostics::read_own_log(cluster.node(), &call)));
    ChangeLogLevel("log-level", 1) -> Json<NodeLogLevel> =
        diagnostics::change_own_level(cluster.node(), &call).map(Json);
    ReadMonitor("monitor", 1) -> Json<MonitorReport> = Ok(Json(cluster.monitor().report(call.is_brief)));
    ReadHistory("history", 1) -> Json<Vec<(u64, Figures)>> = Ok(Json(cluster.monitor().history(call.is_day)));
}

#[async_trait]
impl Handler for Cluster {
    async fn call(&self, from: NodeId, method: &str, body: Bytes) -> Result<Bytes, String> {
        dispatch(self, from, method, body).await
    }

    async fn admit(&self, request: JoinRequest) -> Result<Grant, Refusal> {
        match self.replicas().leader() {
            Some(leader) if leader == self.node() => {
                admit_to_hub(self, &request).await.map_err(|AdmitError(refusal)| refusal)
            }
            leader => Err(Refusal::NotLeader(leader)),
        }
    }

    fn on_stream(&self, stream: IncomingStream) {
        self.hub().link_entry.serve(stream);
    }
}

async fn admit_to_hub(cluster: &Cluster, request: &JoinRequest) -> Result<Grant, AdmitError> {
    if let Purpose::Inquiry(hub, incarnation) = request.purpose {
        return answer_inquiry(cluster, hub, request.node, incarnation).await;
    }
    let is_up = cluster.report_of(request.node).await.is_some();
    let admission = cluster.members().change::<AdmitError>(|membership| {
        if cluster.members().is_closed() {
            return Err(Refusal::Retry("the hub is replacing its join token".into()).into());
        }
        Ok(membership.admit(request, is_up)?)
    });
    let membership = admission.await?;
    let (settings, _) =
        stored_settings::load(&**cluster.replicas().store())?.ok_or_else(hub_is_starting)?;
    let files = SharedFiles::load(&**cluster.replicas().store()).map_err(|_| hub_is_starting())?;
    if !files.is_complete() {
        return Err(hub_is_starting().into());
    }
    let entry = membership.nodes.get(&request.node).ok_or_else(hub_is_starting)?;
    tracing::info!(node = request.node.0, address = request.address, "node admitted to the hub");
    Ok(Grant {
        hub: cluster.members().hub(),
        incarnation: entry.incarnation.into(),
        partitions: cluster.replicas().device_partitions(),
        hostname: settings.hostname,
        members: membership.members(),
        secrets: files.encode().map_err(|error| Refusal::Retry(format!("{error:#}")))?,
    })
}

/// `Denied` makes the node delete its data, so it needs the record of its removal.
async fn answer_inquiry(
    cluster: &Cluster,
    hub: HubId,
    node: NodeId,
    incarnation: u64,
) -> Result<Grant, AdmitError> {
    let membership = cluster.members().change::<AdmitError>(|_| Ok(false)).await?;
    let members = membership.members();
    let is_this_hub = hub == cluster.members().hub();
    if is_this_hub && membership.is_removed(node, incarnation) {
        return Err(Refusal::Denied(format!("node {node} was removed")).into());
    } else if is_this_hub && membership.is_superseded(node, incarnation) {
        return Err(Refusal::Retry(removal::SUPERSEDED.into()).into());
    } else if !is_this_hub || !members.contains(node, incarnation) {
        return Err(Refusal::Retry(format!("this node {node} is no member")).into());
    }
    let partitions = cluster.replicas().device_partitions();
    Ok(Grant {
        hub,
        incarnation: membership.next_serial.into(),
        partitions,
        hostname: String::new(),
        members,
        secrets: Default::default(),
    })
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
