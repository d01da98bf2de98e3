//! The status of the hub, and the messages of devices.

use hyper::Method;
use ironhub_api::replies::inspection::{
    C2dQueue, DeviceActivity, DeviceSeries, MessagePage, MessageTrace,
};
use ironhub_api::replies::status::HubStatus;

use super::percent::encode;
use super::rest::{Call, device_path};
use super::{ClientError, RestClient};

/// Selects stored messages. The default selects all.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageFilter<'a> {
    /// A device with its modules.
    pub device: Option<&'a str>,
    /// The id that the sender has given the message.
    pub message_id: Option<&'a str>,
    /// The name of an endpoint.
    pub log: Option<&'a str>,
    /// A text in the body, the device id or a property.
    pub text: Option<&'a str>,
    /// The name of a webhook.
    pub dead_letters_of: Option<&'a str>,
}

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
        filter: MessageFilter<'_>,
        before: Option<&str>,
    ) -> Result<MessagePage, ClientError> {
        let path = filter
            .dead_letters_of
            .map(|name| format!("/routing/endpoints/{}/deadLetters", encode(name)));
        let call = Call::new(Method::GET, path.unwrap_or("/messages".into()))
            .parameter("deviceId", filter.device)
            .parameter("messageId", filter.message_id)
            .parameter("log", filter.log)
            .parameter("contains", filter.text);
        self.fetch(call.parameter("before", before)).await
    }

    /// One page of the numbers in the messages of a device, like [`Self::find_messages`].
    pub async fn series(
        &self,
        device: &str,
        max: usize,
        before: Option<&str>,
    ) -> Result<DeviceSeries, ClientError> {
        let call = Call::new(Method::GET, format!("{}/series", device_path(device)));
        self.fetch(call.parameter("top", Some(max)).parameter("before", before)).await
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
