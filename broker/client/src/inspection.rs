//! The status of the hub, and the messages of devices.

use hyper::Method;
use ironhub_api::replies::inspection::{C2dQueue, DeviceActivity, MessagePage, MessageTrace};
use ironhub_api::replies::status::HubStatus;

use super::percent::encode;
use super::rest::{Call, device_path};
use super::{ClientError, RestClient};

impl RestClient {
    /// The problems, figures, destinations and nodes of the hub.
    pub async fn status(&self) -> Result<HubStatus, ClientError> {
        self.fetch(Call::new(Method::GET, "/status")).await
    }

    /// The activity of a device. `after` is the member `next` of the previous response.
    pub async fn device_activity(
        &self,
        device: &str,
        after: Option<&str>,
    ) -> Result<DeviceActivity, ClientError> {
        let call = Call::new(Method::GET, format!("{}/activity", device_path(device)));
        self.fetch(call.parameter("after", after)).await
    }

    /// One page of stored messages, the newest first. `before` is this member of the previous page.
    pub async fn find_messages(
        &self,
        device: Option<&str>,
        message_id: Option<&str>,
        before: Option<&str>,
    ) -> Result<MessagePage, ClientError> {
        let call = Call::new(Method::GET, "/messages").parameter("deviceId", device);
        self.fetch(call.parameter("messageId", message_id).parameter("before", before)).await
    }

    /// A message with the results of its routes and deliveries.
    pub async fn trace_message(
        &self,
        device: &str,
        key: &str,
    ) -> Result<MessageTrace, ClientError> {
        let path = format!("{}/traces/{}", device_path(device), encode(key));
        self.fetch(Call::new(Method::GET, path)).await
    }

    /// The messages in the cloud-to-device queue of a device.
    pub async fn list_c2d(&self, device: &str) -> Result<C2dQueue, ClientError> {
        self.fetch(Call::new(Method::GET, format!("{}/commands", device_path(device)))).await
    }
}
