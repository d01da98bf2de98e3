//! The seat of a receiver among those of its partition and consumer group. The leader of the partition assigns the seats.

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::requests::receivers::{
    Admission, AdmitReceiver, Claim, HoldReceiver, ReceiverKey,
};
use ironhub_domain::ids::PartitionId;
use ironhub_wire::amqp::{Attach, Error, condition};
use tokio::time::{Instant, sleep_until};

use crate::frontends::amqp::errors;
use crate::leader::event_source::EventSource;
use crate::router::Router;

/// Pause before a receiver registers again while its partition has no leader.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Maximum length of a receiver name in error descriptions, in characters.
const NAME_CHARS_MAX: usize = 64;

pub(super) struct Seat {
    pub(super) router: Router,
    /// The event hub that knows the others.
    pub(super) built_in: Arc<dyn EventSource>,
    pub(super) log: u32,
    pub(super) group: String,
    pub(super) partition: PartitionId,
    pub(super) claim: Claim,
}

impl Seat {
    /// Takes the seat. This detaches the receivers that it replaces, so the attach must not be refused afterwards.
    pub(super) async fn take(&self) -> Result<Admission, Error> {
        let admitted =
            self.router.call(AdmitReceiver { key: self.key(), claim: self.claim.clone() });
        admitted.await.map_err(|error| errors::error(&error))?.map_err(errors::of_receiver)
    }

    /// Keeps the seat until dropped. Returns why the receiver has lost it.
    pub(super) async fn hold(self, admission: Admission) -> Error {
        let hold = async {
            loop {
                let began = Instant::now();
                let request =
                    HoldReceiver { key: self.key(), claim: self.claim.clone(), admission };
                match self.router.call(request).await {
                    Ok(eviction) => return errors::of_receiver(eviction),
                    Err(_) => sleep_until(began + RETRY_AFTER).await,
                }
            }
        };
        tokio::select! {
            biased;
            error = self.wait_for_deletion() => error,
            error = hold => error,
        }
    }

    async fn wait_for_deletion(&self) -> Error {
        let mut changes = self.router.watch_event_logs();
        let text = loop {
            if !self.built_in.has_log(self.log) {
                break "the event hub was deleted".to_owned();
            }
            if !self.built_in.has_consumer_group(&self.group) {
                break format!("the consumer group {:?} was deleted", self.group);
            }
            // The sender lives as long as the router.
            let _ = changes.changed().await;
        };
        Error::new(condition::NOT_FOUND, text)
    }

    fn key(&self) -> ReceiverKey {
        ReceiverKey::new(self.log, &self.group, self.partition)
    }
}

/// Reads the name and the epoch of a receiver.
pub(super) fn read_claim(attach: &Attach) -> Result<Claim, Error> {
    let Some(properties) = &attach.properties else { return Ok(Claim::default()) };
    let epoch = match properties.get("com.microsoft:epoch") {
        None | Some(ironhub_wire::amqp::Value::Null) => None,
        Some(value) => Some(value.as_integer().filter(|epoch| *epoch >= 0).ok_or_else(|| {
            Error::new(
                condition::ARGUMENT_ERROR,
                "the epoch must be an integer of at least 0".to_owned(),
            )
        })?),
    };
    let name = properties.text("com.microsoft:receiver-name");
    let name = name.map(|name| name.chars().take(NAME_CHARS_MAX).collect());
    Ok(Claim { name, epoch })
}
