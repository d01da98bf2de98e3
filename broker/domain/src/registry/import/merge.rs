//! The rules of `ironhub import`, which *merges* a file into the registry: a line changes only what it names.
//!
//! In an import job of Azure IoT Hub, a line replaces its identity, so a missing `status` enables a device.

use serde::{Deserialize, Serialize};

use super::{ImportItem, ItemFault, RegistryOperation};
use crate::device::{DeviceIdentity, ModuleIdentity};
use crate::error::HubError;
use crate::json::ValueFields;
use crate::limits::{IMPORT_LINE_BYTES_MAX, TwinLimits};
use crate::registry::{AuthenticationRequest, DeviceRequest, IfMatch, ModuleRequest, PutMode};
use crate::time::UnixMs;
use crate::twin::Object;
use crate::twin::parse::read;

/// The members of a line.
const MEMBERS: [&str; 14] = [
    "id",
    "moduleId",
    "importMode",
    "status",
    "statusReason",
    "authentication",
    "tags",
    "properties",
    "capabilities",
    "deviceScope",
    "parentScopes",
    "managedBy",
    "eTag",
    "twinETag",
];

/// Members of identities and twins that only a hub sets. A file can have them if it was made from responses.
const READ_ONLY: [&str; 14] = [
    "deviceId",
    "generationId",
    "modelId",
    "version",
    "deviceEtag",
    "configurations",
    "authenticationType",
    "connectionState",
    "connectionStateUpdatedTime",
    "statusUpdatedTime",
    "statusUpdateTime",
    "lastActivityTime",
    "cloudToDeviceMessageCount",
    "attributes",
];

/// The options of a job with the type `merge`. Since version 0.3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeOptions {
    /// `replace`: lines without `importMode` also update existing identities and configurations.
    pub replace: bool,
    /// `dryRun`: the job only checks and counts the lines.
    pub dry_run: bool,
}

/// The effect of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineEffect {
    Created,
    Updated,
    Deleted,
    Skipped,
}

/// The lines of a merge by their effect. Lines that have failed are not included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeCounts {
    pub created: u64,
    pub updated: u64,
    pub deleted: u64,
    pub skipped: u64,
}

impl MergeCounts {
    /// Counts one line.
    pub fn add(&mut self, effect: LineEffect) {
        *match effect {
            LineEffect::Created => &mut self.created,
            LineEffect::Updated => &mut self.updated,
            LineEffect::Deleted => &mut self.deleted,
            LineEffect::Skipped => &mut self.skipped,
        } += 1;
    }
}

/// The identity that a line names, as the registry has it.
#[derive(Clone, Debug, PartialEq)]
pub enum StoredIdentity {
    Device(DeviceIdentity),
    Module(ModuleIdentity),
}

/// A valid line, and which of its members are present.
#[derive(Clone, Debug, PartialEq)]
pub struct MergeLine {
    pub item: ImportItem,
    /// Whether the line has an `importMode`.
    pub has_mode: bool,
    has_status: bool,
    has_reason: bool,
    has_edge_flag: bool,
    has_parent: bool,
}

impl MergeLine {
    /// Like [`ImportItem::parse`], but also refuses unknown members, whose data would be lost.
    pub fn parse(json: &[u8]) -> Result<Self, ItemFault> {
        let object = read(json, IMPORT_LINE_BYTES_MAX);
        let mut object = object.map_err(|error| ItemFault::of_invalid_json(&error))?;
        object.retain(|name, _| !READ_ONLY.iter().any(|known| known.eq_ignore_ascii_case(name)));
        let fields = ValueFields::new(&object).in_item();
        let members = fields.allow_only(&MEMBERS);
        let (has_mode, has_status) = (fields.has("importMode"), fields.has("status"));
        let has_edge_flag = fields.child("capabilities").is_ok_and(|inner| inner.has("iotEdge"));
        let has_reason = has_member(&object, "statusReason");
        let has_parent = has_member(&object, "deviceScope") || has_member(&object, "parentScopes");
        let item = ImportItem::from_object(object)?;
        members.map_err(|error| ItemFault::of(&item, error))?;
        Ok(Self { item, has_mode, has_status, has_reason, has_edge_flag, has_parent })
    }

    /// Refuses a twin that exceeds the limits of the hub.
    pub fn check_twin(&self, limits: &TwinLimits) -> Result<(), HubError> {
        match &self.item.operation {
            RegistryOperation::PutDevice { twin: Some(twin), .. }
            | RegistryOperation::PutModule { twin: Some(twin), .. } => {
                twin.clone().create(UnixMs::default(), limits).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Returns the operation for this line, or `None` if it is skipped. Without `importMode`, a line updates an existing
    /// identity only if `replace` is set. The operation fails if the identity is no longer `stored`.
    pub fn plan(
        &self,
        stored: Option<&StoredIdentity>,
        replace: bool,
    ) -> Result<Option<RegistryOperation>, HubError> {
        use RegistryOperation::{PutDevice, PutModule, UpdateTwin};
        let mut operation = self.item.operation.clone();
        let Some(stored) = stored else {
            match &mut operation {
                PutDevice { mode, .. } | PutModule { mode, .. }
                    if !matches!(mode, PutMode::Update(_)) =>
                {
                    *mode = PutMode::Create;
                }
                _ => {}
            }
            return Ok(Some(operation));
        };
        if !self.has_mode && !replace {
            return Ok(None);
        }
        let unchanged = || PutMode::Update(IfMatch::Tags(vec![stored.etag().to_owned()]));
        if let PutDevice { mode, .. } | PutModule { mode, .. } = &mut operation
            && let PutMode::Update(precondition) | PutMode::CreateOrUpdate(precondition) = &*mode
        {
            precondition.check_tag(stored.etag())?;
            *mode = unchanged();
        }
        Ok(Some(match (operation, stored.clone()) {
            (PutDevice { mode, request, twin }, StoredIdentity::Device(device)) => {
                PutDevice { mode, request: self.complete(request, device), twin }
            }
            (PutModule { mode, mut request, twin }, StoredIdentity::Module(module)) => {
                if request.authentication == AuthenticationRequest::default() {
                    request.authentication = module.authentication.into();
                }
                PutModule { mode, request, twin }
            }
            // Only the command that stores an identity with its twin can raise the version.
            (UpdateTwin { twin, .. }, stored) if twin.desired_version.is_some() => match stored {
                StoredIdentity::Device(device) => {
                    let request = DeviceRequest::from_device(device);
                    PutDevice { mode: unchanged(), request, twin: Some(twin) }
                }
                StoredIdentity::Module(ModuleIdentity { device, id, authentication, .. }) => {
                    let authentication = authentication.into();
                    let request = ModuleRequest { device, id, authentication, managed_by: None };
                    PutModule { mode: unchanged(), request, twin: Some(twin) }
                }
            },
            (operation, _) => operation,
        }))
    }

    /// The effect of the operation that [`Self::plan`] returns.
    pub fn effect(&self, exists: bool) -> LineEffect {
        match self.item.operation {
            RegistryOperation::DeleteDevice { .. } | RegistryOperation::DeleteModule { .. } => {
                LineEffect::Deleted
            }
            RegistryOperation::PutDevice { .. } | RegistryOperation::PutModule { .. }
                if !exists =>
            {
                LineEffect::Created
            }
            _ => LineEffect::Updated,
        }
    }

    /// Takes everything that the line does not name from the device.
    fn complete(&self, mut request: DeviceRequest, device: DeviceIdentity) -> DeviceRequest {
        let current = DeviceRequest::from_device(device);
        // An export without keys has the type `sas`, and no credentials.
        if request.authentication == AuthenticationRequest::default() {
            request.authentication = current.authentication;
        }
        if !self.has_status {
            request.status = current.status;
        }
        if !self.has_reason && request.status == current.status {
            request.status_reason = current.status_reason;
        }
        if !self.has_edge_flag {
            request.iot_edge = current.iot_edge;
        }
        if !self.has_parent {
            (request.device_scope, request.parent_scopes) =
                (current.device_scope, current.parent_scopes);
        }
        request
    }
}

impl StoredIdentity {
    /// The ETag of the identity, without quotes.
    pub fn etag(&self) -> &str {
        match self {
            Self::Device(device) => &device.etag,
            Self::Module(module) => &module.etag,
        }
    }

    /// The time of its creation.
    pub fn created(&self) -> UnixMs {
        match self {
            Self::Device(device) => device.created,
            Self::Module(module) => module.created,
        }
    }
}

/// Null counts, too: an export writes it for "none".
fn has_member(object: &Object, name: &str) -> bool {
    object.keys().any(|key| key.eq_ignore_ascii_case(name))
}
