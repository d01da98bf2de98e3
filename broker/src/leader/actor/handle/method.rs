//! The side of the caller of a direct method, which enforces the timeouts.

use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::method::MethodAnswer;
use tokio::time::{sleep, timeout};

use super::device::DeviceHandle;
use crate::leader::actor::methods::{Invocation, PendingResponse};
use crate::leader::actor::reply::Reply;

impl DeviceHandle {
    /// Calls a direct method. The response timeout starts when the connect timeout has ended (device-protocols.md 7.5).
    /// This function enforces both, so the actor needs no timer: it notices that the caller no longer waits.
    ///
    /// If the node loses the lead, the error is `NoLeader` before the call was sent, and `OutcomeUnknown` afterwards.
    pub(crate) async fn invoke_method(
        &self,
        module: Option<ModuleId>,
        invocation: Invocation,
    ) -> Result<MethodAnswer, HubError> {
        let response = invocation.call.response_timeout;
        let partition = self.context().partition();
        let answer = match self.dispatch_method(module, invocation).await {
            Err(HubError::NotOnline { .. }) if !self.confirm_lead().await => {
                return Err(partition.no_leader());
            }
            dispatched => dispatched?,
        };
        tokio::select! {
            biased;
            answer = timeout(response, answer) => match answer {
                Ok(Ok(answer)) => answer,
                // The session ended, and its pending calls with it.
                Ok(Err(_)) if self.confirm_lead().await => Err(HubError::DeviceDisconnected),
                Ok(Err(_)) => Err(HubError::OutcomeUnknown),
                Err(_) => Err(HubError::MethodTimeout { waited_seconds: seconds(response) }),
            },
            () = partition.wait_for_end() => Err(HubError::OutcomeUnknown),
        }
    }

    /// A session is also missing here if it has moved to a leader of which this node has not heard yet.
    async fn confirm_lead(&self) -> bool {
        let partition = self.context().partition();
        partition.has_lead() && (!partition.has_peers() || partition.read_barrier().await.is_ok())
    }

    /// Waits until the call has been sent to the device.
    async fn dispatch_method(
        &self,
        module: Option<ModuleId>,
        invocation: Invocation,
    ) -> Result<PendingResponse, HubError> {
        let waited_seconds = seconds(invocation.call.connect_timeout);
        let (sent, mut dispatched) = Reply::channel();
        let target = module.clone();
        let patience = self.ask(move |actor, reply, ctx| {
            let _ = reply.send(Ok(actor.invoke(target.as_ref(), invocation, sent, ctx)));
        });
        let patience = patience.await?;
        let partition = self.context().partition();
        let give_up = async {
            sleep(patience).await;
            let is_unreachable = self.ask(move |actor, reply, _| {
                let _ = reply.send(Ok(actor.is_unreachable(module.as_ref())));
            });
            match is_unreachable.await {
                Ok(true) => HubError::SessionUnreachable,
                Ok(false) => HubError::NotOnline { waited_seconds },
                Err(error) => error,
            }
        };
        let error = tokio::select! {
            biased;
            answer = &mut dispatched => return answer.unwrap_or(Err(HubError::ShuttingDown)),
            () = partition.wait_for_end() => partition.no_leader(),
            error = give_up => error,
        };
        // The call may have been sent at this very moment. Then the device executes it.
        dispatched.close();
        dispatched.try_recv().unwrap_or(Err(error))
    }
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}
