//! The state of the whole fleet: troubles, senders, the lag of consumer groups, and the list of changes.

use hyper::Method;
use ironhub_api::replies::changes::ChangePage;
use ironhub_api::replies::event_logs::EventLogList;
use ironhub_api::replies::fleet::{SenderList, TroubleSummary};
use ironhub_domain::loss::Loss;

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Counts the devices with trouble by cause.
    pub async fn troubles(&self) -> Result<TroubleSummary, ClientError> {
        self.fetch(Call::new(Method::GET, "/statistics/troubles")).await
    }

    /// Lists the devices that send most. `by` is `messages` or `bytes`.
    pub async fn senders(&self, by: &str, max: u32) -> Result<SenderList, ClientError> {
        self.fetch(
            Call::new(Method::GET, "/statistics/senders")
                .parameter("by", Some(by))
                .parameter("top", Some(max)),
        )
        .await
    }

    /// Lists the event logs, with the lag of each consumer group.
    pub async fn event_logs(&self) -> Result<EventLogList, ClientError> {
        self.fetch(Call::new(Method::GET, "/eventLogs")).await
    }

    /// Stops tracking the lag of a consumer group in one log.
    pub async fn forget_consumer_group(&self, log: &str, group: &str) -> Result<(), ClientError> {
        let path = format!("/eventLogs/{}/consumerGroups/{}/forget", encode(log), encode(group));
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// The losses of data that nobody has dismissed.
    pub async fn losses(&self) -> Result<Vec<Loss>, ClientError> {
        self.fetch(Call::new(Method::GET, "/losses")).await
    }

    /// Removes a loss from the problems of the hub.
    pub async fn dismiss_loss(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/losses/{}/dismiss", encode(id));
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// One page of the list of changes, optionally only those of a kind or with a text.
    pub async fn changes(
        &self,
        kind: Option<&str>,
        text: Option<&str>,
        continuation: Option<&str>,
    ) -> Result<ChangePage, ClientError> {
        let call =
            Call::new(Method::GET, "/changes").parameter("kind", kind).parameter("contains", text);
        self.fetch(call.parameter("continuation", continuation)).await
    }
}
