//! Reads and changes the list of members.

pub(super) mod identity;
pub(super) mod membership;
mod other_copies;
pub(super) mod recover;
pub(super) mod removal;
pub(super) mod timekeeping;
pub(super) mod upgrade;

use std::path::PathBuf;
use std::sync::Arc;

use ironhub_cluster::partition::HubId;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_peer::Members;
use tokio::sync::{Mutex, MutexGuard};

use super::internal_error;
use super::peers::network::Neighbors;
use super::replicas::Replicas;
use identity::NodeFile;
use membership::{Membership, store_membership, stored_membership};

/// The list of members in the system partition, and its copy in the node file.
pub(crate) struct MemberList {
    hub: HubId,
    data_dir: PathBuf,
    node_file: parking_lot::Mutex<NodeFile>,
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    /// Held while the list changes.
    changing: Mutex<()>,
    /// Held while no node may join.
    closure: Mutex<()>,
}

impl MemberList {
    pub(super) fn new(
        data_dir: PathBuf,
        node_file: NodeFile,
        replicas: Arc<Replicas>,
        neighbors: Arc<Neighbors>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            hub: node_file.hub()?,
            data_dir,
            node_file: node_file.into(),
            replicas,
            neighbors,
            changing: Mutex::default(),
            closure: Mutex::default(),
        })
    }

    pub(super) fn hub(&self) -> HubId {
        self.hub
    }

    /// See [`NodeFile::has_others`].
    pub(super) fn has_others(&self) -> bool {
        self.node_file.lock().has_others()
    }

    /// See [`NodeFile::has_one_voter`].
    pub(super) fn has_one_voter(&self) -> bool {
        self.node_file.lock().has_one_voter()
    }

    /// Admits no node until the guard is dropped.
    pub(super) async fn close(&self) -> MutexGuard<'_, ()> {
        self.closure.lock().await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closure.try_lock().is_err()
    }

    /// The members as far as this node knows them, also without any applied state.
    pub(super) fn known_members(&self) -> anyhow::Result<Members> {
        match self.load()? {
            Some((membership, _)) => self.remember(&membership),
            None => Ok(self.node_file.lock().members()),
        }
    }

    /// The list of members, as this node has applied it, with its ETag. `None` before there is one.
    pub(super) fn load(&self) -> anyhow::Result<Option<(Membership, String)>> {
        stored_membership(&**self.replicas.store())
    }

    /// Stores the list of members in the node file, too. Returns the newest members.
    pub(super) fn remember(&self, membership: &Membership) -> anyhow::Result<Members> {
        self.neighbors.set_members(membership.nodes.keys().copied());
        if let Ok(system) = self.replicas.system() {
            system.adopt_version(membership.version);
        }
        let mut node_file = self.node_file.lock();
        node_file.remember(&self.data_dir, membership)?;
        Ok(node_file.members())
    }

    /// Takes over a newer list from another node. Returns the newest members.
    pub(super) fn remember_list(
        &self,
        members: &Members,
        next_serial: u32,
    ) -> anyhow::Result<Members> {
        let mut node_file = self.node_file.lock();
        node_file.remember_list(&self.data_dir, members, next_serial)?;
        Ok(node_file.members())
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.node_file.lock().incarnation.into()
    }

    /// Stores a list of members that was read with this ETag.
    pub(super) async fn save(
        &self,
        membership: &Membership,
        etag: Option<String>,
    ) -> Result<(), HubError> {
        store_membership(&self.replicas.system()?, membership, etag).await
    }

    /// Hands out a serial number for new replicas. Only on the node that leads.
    pub(super) async fn assign_serial(&self) -> Result<u32, HubError> {
        let mut serial = 0;
        let change = self.change::<HubError>(|membership| {
            serial = membership.serial();
            Ok(true)
        });
        change.await?;
        Ok(serial)
    }

    /// Changes the list of members, if `change` returns true. Only on the node that leads.
    pub(super) async fn change<E: From<HubError>>(
        &self,
        change: impl FnOnce(&mut Membership) -> Result<bool, E>,
    ) -> Result<Membership, E> {
        let _changing = self.changing.lock().await;
        let system = self.replicas.system()?;
        // Another leader may have changed it.
        system.read_barrier().await?;
        let (mut membership, etag) = self
            .load()
            .map_err(internal_error)?
            .ok_or(HubError::NoLeader { partition: PartitionId::System })?;
        if change(&mut membership)? {
            self.save(&membership, Some(etag)).await?;
        }
        Ok(membership)
    }
}
