//! Jobs that disable, enable or delete devices.

use ironhub_domain::HubError;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::error::ErrorClass;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::job::{DeviceChange, DeviceJobError, JobId};
use ironhub_domain::partition::DeviceJobUpdate;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};

use super::Jobs;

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
            None => self.change_device(&identity.device, change).await,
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

    async fn change_device(self, device: &DeviceId, change: DeviceChange) -> Result<(), HubError> {
        let registry = self.leader.registry();
        let (status, status_reason) = match change {
            DeviceChange::Disable { reason } => (DeviceStatus::Disabled, reason),
            DeviceChange::Enable => (DeviceStatus::Enabled, None),
            DeviceChange::Delete => {
                return match registry.delete_identity(device, None).await {
                    Err(HubError::DeviceNotFound(_)) => Ok(()),
                    other => other,
                };
            }
        };
        let identity = registry.identity(device).await?.identity;
        if identity.status == status {
            return Ok(());
        }
        let mode = PutMode::Update(IfMatch::Tags(vec![identity.etag.clone()]));
        let request =
            DeviceRequest { status, status_reason, ..DeviceRequest::from_device(identity) };
        registry.put(mode, request).await.map(drop)
    }
}
