//! Jobs that disable, enable or delete devices.

use ironhub_domain::HubError;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::error::ErrorClass;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::{DeviceChange, DeviceJobError, JobId};
use ironhub_domain::partition::DeviceJobUpdate;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};

use super::Jobs;
use crate::partition::records;

impl Jobs<'_> {
    /// Changes a target, and then its row. After an interruption in between, the job repeats the change, which has no further effect.
    pub(crate) async fn change_device_of_job(
        self,
        job: &JobId,
        identity: IdentityId,
        change: DeviceChange,
    ) -> Result<(), HubError> {
        let result = match identity.module {
            // The results of another job can be modules.
            Some(_) => Err(HubError::InvalidArgument("the target is a module".into())),
            None => self.change_device(job, &identity, change).await,
        };
        self.release_device(&identity.device).await;
        let update = match result {
            Ok(()) => DeviceJobUpdate::Complete,
            Err(error)
                if error.class().is_temporary()
                    || error.class() == ErrorClass::PreconditionFailed =>
            {
                return Err(error);
            }
            Err(error) => DeviceJobUpdate::Finish(Err(DeviceJobError::new(&error))),
        };
        self.update_device_job(job, &identity, update).await.map(drop)
    }

    /// The ETag in each change ensures that it reaches the device that was read, and not a successor with its id.
    async fn change_device(
        self,
        job: &JobId,
        target: &IdentityId,
        change: DeviceChange,
    ) -> Result<(), HubError> {
        let (registry, device) = (self.leader.registry(), &target.device);
        let context = self.leader.state.context(device);
        let row = context.read(|store, id| records::device_job(store, id, job, target))?;
        let selected = registry.identity(device).await.and_then(|view| match row {
            Some(row) if row.has_selected(&view.identity) => Ok(view.identity),
            Some(_) | None => Err(HubError::DeviceNotFound(device.to_string())),
        });
        let (status, status_reason) = match change {
            DeviceChange::Disable { reason } => (DeviceStatus::Disabled, reason),
            DeviceChange::Enable => (DeviceStatus::Enabled, None),
            DeviceChange::Delete => {
                let deleted = async {
                    registry
                        .delete_identity(device, Some(IfMatch::Tags(vec![selected?.etag])))
                        .await
                };
                return match deleted.await {
                    Err(HubError::DeviceNotFound(_)) => Ok(()),
                    other => other,
                };
            }
        };
        let identity = selected?;
        if identity.status == status {
            return Ok(());
        }
        let mode = PutMode::Update(IfMatch::Tags(vec![identity.etag.clone()]));
        let request =
            DeviceRequest { status, status_reason, ..DeviceRequest::from_device(identity) };
        registry.put(mode, request).await.map(drop)
    }
}
