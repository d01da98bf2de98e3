//! A device or module as a row of a query result, with the records that were read for it.

use std::sync::Arc;

use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::query::{Datum, Row, Source, Step, TwinRow};
use ironhub_domain::twin::Twin;

use crate::leader::context::{Configurations, PartitionContext};
use crate::partition::records;
use ironhub_api::views::{DeviceView, TwinView};

/// The records of an identity that a query needs in addition to the identity itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Parts {
    pub(super) twin: bool,
    pub(super) presence: bool,
    pub(super) c2d: bool,
    /// The configurations of the hub, for `rollouts`.
    pub(super) rollouts: bool,
}

impl Parts {
    pub(super) const NONE: Self =
        Self { twin: false, presence: false, c2d: false, rollouts: false };
    pub(super) const ALL: Self = Self { twin: true, presence: true, c2d: true, rollouts: false };

    pub(super) fn add(&mut self, more: Self) {
        self.twin |= more.twin;
        self.presence |= more.presence;
        self.c2d |= more.c2d;
        self.rollouts |= more.rollouts;
    }
}

/// An identity with the records that were read for it.
pub(super) struct DeviceRow {
    device: DeviceIdentity,
    module: Option<ModuleIdentity>,
    loaded: Parts,
    twin: Twin,
    presence: Presence,
    c2d: u32,
    rollouts: Option<Arc<Configurations>>,
}

impl DeviceRow {
    pub(super) fn device(device: DeviceIdentity) -> Self {
        Self {
            device,
            module: None,
            loaded: Parts::NONE,
            twin: Twin::default(),
            presence: Presence::default(),
            c2d: 0,
            rollouts: None,
        }
    }

    pub(super) fn module(device: DeviceIdentity, module: ModuleIdentity) -> Self {
        Self { module: Some(module), ..Self::device(device) }
    }

    /// Reads an identity. Returns `None` if it does not exist or does not belong to the source.
    pub(super) fn read(
        store: &dyn StateStore,
        partition: PartitionId,
        identity: &IdentityId,
        source: Source,
    ) -> Result<Option<Self>, StorageError> {
        let is_one = match source {
            Source::Devices => identity.module.is_none(),
            Source::Modules => identity.module.is_some(),
            Source::Jobs => false,
        };
        if !is_one {
            return Ok(None);
        }
        let Some(device) = records::device(store, partition, &identity.device)? else {
            return Ok(None);
        };
        let Some(module) = &identity.module else { return Ok(Some(Self::device(device))) };
        let module = records::module(store, partition, &identity.device, module)?;
        Ok(module.map(|module| Self::module(device, module)))
    }

    pub(super) fn identity(&self) -> IdentityId {
        IdentityId {
            device: self.device.id.clone(),
            module: self.module.as_ref().map(|module| module.id.clone()),
        }
    }

    /// Reads the wanted records, unless they were already read.
    pub(super) fn load(
        &mut self,
        context: &PartitionContext,
        wanted: Parts,
    ) -> Result<(), StorageError> {
        let store = context.store();
        let partition = context.id();
        let identity = self.identity();
        if wanted.twin && !self.loaded.twin {
            self.give_twin(records::twin(store, partition, &identity)?);
        }
        if wanted.presence && !self.loaded.presence {
            self.give_presence(records::presence(store, partition, &identity)?, context);
        }
        if wanted.rollouts {
            self.rollouts.get_or_insert_with(|| context.facts().configurations.load_full());
        }
        if wanted.c2d && !self.loaded.c2d {
            let queue = records::c2d_queue(store, partition, &identity)?;
            self.c2d = u32::try_from(queue.entries.len()).unwrap_or(u32::MAX);
            self.loaded.c2d = true;
        }
        Ok(())
    }

    /// Sets the twin. There is no record if the twin was never changed.
    pub(super) fn give_twin(&mut self, twin: Option<Twin>) {
        let created = self.module.as_ref().map_or(self.device.created, |m| m.created);
        self.twin = twin.unwrap_or_else(|| Twin::new(created));
        self.loaded.twin = true;
    }

    /// Sets the presence, and adds recent activity that is not in the record yet.
    pub(super) fn give_presence(&mut self, presence: Option<Presence>, context: &PartitionContext) {
        self.presence = presence.unwrap_or_default();
        if let Some(recent) = context.recent_activity().last_activity(&self.identity()) {
            self.presence.last_activity = self.presence.last_activity.max(recent);
        }
        self.loaded.presence = true;
    }

    fn twin_row(&self) -> TwinRow<'_> {
        TwinRow {
            device: &self.device,
            module: self.module.as_ref(),
            presence: &self.presence,
            c2d_count: self.c2d.into(),
            twin: &self.twin,
        }
    }

    /// Converts the row to a complete twin. All records must have been read.
    pub(super) fn into_view(self) -> TwinView {
        TwinView {
            device: DeviceView {
                identity: self.device,
                connected: self.presence.connected,
                last_activity: self.presence.last_activity,
                connection_updated: self.presence.connection_updated,
                c2d_count: self.c2d,
            },
            module: self.module,
            twin: self.twin,
            c2d_count: self.c2d,
            model_id: self.presence.model_id,
        }
    }

    /// Approximate size of the twin as JSON. Metadata is larger than the values that it describes.
    pub(super) fn twin_bytes(&self) -> usize {
        const REST: usize = 1024;
        use ironhub_domain::twin::size::json_bytes;
        let properties =
            json_bytes(&self.twin.desired.values) + json_bytes(&self.twin.reported.values);
        REST + json_bytes(&self.twin.tags) + 3 * properties
    }
}

/// It has only the records that were read.
impl Row for DeviceRow {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        match path {
            [Step::Name(root), Step::Name(id), Step::Name(member)] if root == "rollouts" => {
                self.rollouts.as_ref()?.find(id)?.value(&self.twin_row(), member)
            }
            _ => self.twin_row().find(path),
        }
    }
}
