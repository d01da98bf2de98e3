//! The nodes of a hub: status from the admin listener of any node, and operations of the administrator.

use std::time::Duration;

use hyper::Method;
use ironhub_api::replies::cluster::{
    ClusterStatus, FileVerification, Finalization, Rebalancing, Removal, ReplicaComparison,
};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::version::ClusterVersion;

use super::rest::Call;
use super::{ClientError, RestClient, admin};

/// Time limit for a comparison of the replicas of a partition, which reads its whole state.
const VERIFY_TIME: Duration = Duration::from_secs(3600);

/// Gets `GET /cluster` from the admin listener at `address` (`HOST:PORT`).
pub async fn admin_status(address: &str) -> Result<ClusterStatus, ClientError> {
    let body = admin::get(address, "/cluster").await?;
    serde_json::from_slice(&body).map_err(|error| ClientError::bad_reply(address, error))
}

impl RestClient {
    /// The nodes and partitions of the hub.
    pub async fn cluster(&self) -> Result<ClusterStatus, ClientError> {
        self.fetch(Call::new(Method::GET, "/cluster")).await
    }

    /// The version that the hub works with. This also works if the rest of its status is too new for this program.
    pub async fn cluster_version(&self) -> Result<ClusterVersion, ClientError> {
        #[derive(serde::Deserialize)]
        struct Status {
            version: ClusterVersion,
        }
        let status: Status = self.fetch(Call::new(Method::GET, "/cluster")).await?;
        Ok(status.version)
    }

    /// Moves the leaderships of a node away and keeps them away, or ends that.
    pub async fn drain(&self, node: NodeId, draining: bool) -> Result<(), ClientError> {
        let what = if draining { "drain" } else { "undrain" };
        self.call(Call::new(Method::POST, format!("/cluster/nodes/{node}/{what}"))).await.map(drop)
    }

    /// Like [`RestClient::drain`], for a node that is about to stop. Such nodes stop in the order of these calls.
    pub async fn drain_to_stop(&self, node: NodeId) -> Result<(), ClientError> {
        let path = format!("/cluster/nodes/{node}/drain?stop=true");
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// Begins to remove a node. With `force`, a node that is down is removed at once.
    pub async fn remove_node(&self, node: NodeId, force: bool) -> Result<Removal, ClientError> {
        self.fetch(Call::new(Method::POST, format!("/cluster/nodes/{node}/remove?force={force}")))
            .await
    }

    /// Cancels the removal of a node.
    pub async fn keep_node(&self, node: NodeId) -> Result<(), ClientError> {
        self.call(Call::new(Method::POST, format!("/cluster/nodes/{node}/keep"))).await.map(drop)
    }

    /// Begins to remove the nodes with an id above `last`, and cancels the removal of the others. With `force`, fewer zones may remain.
    pub async fn resize(&self, last: NodeId, force: bool) -> Result<Removal, ClientError> {
        self.fetch(Call::new(Method::POST, format!("/cluster/resize/{last}?force={force}"))).await
    }

    /// Cancels all moves of replicas except repairs and starts no new ones, or ends that.
    pub async fn pause_moves(&self, is_paused: bool) -> Result<(), ClientError> {
        let what = if is_paused { "pause" } else { "resume" };
        self.call(Call::new(Method::POST, format!("/cluster/moves/{what}"))).await.map(drop)
    }

    /// Lets each of the fullest nodes close its surplus connections, at this rate.
    pub async fn rebalance_connections(&self, per_second: u32) -> Result<Rebalancing, ClientError> {
        self.fetch(Call::new(
            Method::POST,
            format!("/cluster/connections/rebalance?rate={per_second}"),
        ))
        .await
    }

    /// Begins to double the device partitions to `count`, unless the hub has that many. With `force`, it does not wait for consumers.
    pub async fn double_partitions(&self, count: u32, force: bool) -> Result<(), ClientError> {
        self.call(Call::new(Method::POST, format!("/cluster/double/{count}?force={force}")))
            .await
            .map(drop)
    }

    /// Lets the hub work with the version that all its nodes have. Fails unless all run, with the same version.
    pub async fn finalize_upgrade(&self) -> Result<Finalization, ClientError> {
        self.fetch(Call::new(Method::POST, "/cluster/finalize")).await
    }

    /// Makes a node the leader of a partition.
    pub async fn transfer_partition(
        &self,
        partition: PartitionId,
        to: NodeId,
    ) -> Result<(), ClientError> {
        let path = format!("/cluster/partitions/{partition}/transfer/{to}");
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// Compares the replicas of a partition. Takes as long as reading its whole state.
    pub async fn verify_partition(
        &self,
        partition: PartitionId,
    ) -> Result<ReplicaComparison, ClientError> {
        let mut call = Call::new(Method::POST, format!("/cluster/partitions/{partition}/verify"));
        call.wait_time = VERIFY_TIME;
        self.fetch(call).await
    }

    /// Lets all nodes read a part of their files. The answer contains the number of parts.
    pub async fn verify_files(&self, part: u64) -> Result<FileVerification, ClientError> {
        let mut call = Call::new(Method::POST, format!("/cluster/files/{part}/verify"));
        call.wait_time = VERIFY_TIME;
        self.fetch(call).await
    }
}
