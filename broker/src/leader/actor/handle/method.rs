//! The side of the caller of a direct method, which enforces the timeouts.

use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::device::DeviceHandle;
use crate::leader::actor::methods::PendingResponse;

impl DeviceHandle {
    /// Calls a direct method. The response timeout starts when the connect timeout has ended (device-protocols.md 7.5).
    /// This function enforces both, so the actor needs no timer: it notices that the caller no longer waits.
    pub(crate) async fn invoke_method(
        &self,
        module: Option<ModuleId>,
        call: MethodCall,
    ) -> Result<MethodAnswer, HubError> {
        let connect = call.connect_timeout;
        let response = call.response_timeout;
        let answer = self.dispatch_method(module, call, connect).await?;
        match timeout(response, answer).await {
            Ok(Ok(answer)) => answer,
            // The session ended, and its pending calls with it.
            Ok(Err(_)) => Err(HubError::DeviceDisconnected),
            Err(_) => Err(HubError::MethodTimeout { waited_seconds: seconds(response) }),
        }
    }

    /// Waits until the call has been sent to the device.
    async fn dispatch_method(
        &self,
        module: Option<ModuleId>,
        call: MethodCall,
        connect: Duration,
    ) -> Result<PendingResponse, HubError> {
        let (reply, mut dispatched) = oneshot::channel();
        self.tell(move |actor, ctx| actor.invoke(module.as_ref(), call, reply, ctx)).await;
        let answer = match timeout(connect, &mut dispatched).await {
            Ok(answer) => answer.ok(),
            Err(_) => {
                // The call may have been sent at this very moment. Then the device executes it.
                dispatched.close();
                match dispatched.try_recv() {
                    Ok(answer) => Some(answer),
                    Err(_) => return Err(HubError::NotOnline { waited_seconds: seconds(connect) }),
                }
            }
        };
        answer.unwrap_or(Err(HubError::ShuttingDown))
    }
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}
