//! Gives a shard the records and the routes of its partition.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::clock_history::Expiry;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::event::Origin;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::D2C_MESSAGE_BYTES_MAX;
use ironhub_domain::partition::Stream;
use ironhub_domain::query::Row;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::{Account, Host, Owner, Serial, TopicMessage};

use crate::leader::Leader;
use crate::leader::context::PartitionContext;
use crate::partition::topics;
use crate::{clock, mqtt_properties};

pub(super) struct PartitionHost {
    pub(super) leader: Leader,
    pub(super) context: Arc<PartitionContext>,
}

impl Host for PartitionHost {
    fn load_body(&self, message: Serial) -> Result<TopicMessage, HubError> {
        self.context.read(|store, partition| topics::read_body(store, partition, message))
    }

    fn find_generation(&self, identity: &IdentityId) -> Result<Option<String>, HubError> {
        let device = self
            .context
            .load_identity(&identity.device)?
            .filter(|device| device.status != DeviceStatus::Disabled);
        Ok(match (device, &identity.module) {
            (Some(_), Some(module)) => {
                self.context.load_module(&identity.device, module)?.map(|module| module.generation)
            }
            (device, _) => device.map(|device| device.generation),
        })
    }

    fn check_expiry(&self, deadline: RunningMs, run: u32) -> Expiry {
        clock::check_expiry(deadline, run)
    }

    fn reserve_retained(&self, owner: &Owner, message: &TopicMessage) -> Option<Box<dyn Any>> {
        Some(Box::new(self.leader.retained().reserve(owner, message)?))
    }

    fn route(
        &self,
        origin: &Origin,
        client_id: &str,
        message: &TopicMessage,
    ) -> Result<Vec<(Stream, Bytes)>, HubError> {
        let routes = self.context.facts().routes.load();
        if !routes.table().is_routed(origin.source) {
            return Ok(Vec::new());
        }
        let sender = if Account::is_identity(&origin.device) {
            None
        } else {
            self.context.load_sender(origin, &routes)
        };
        let twin = sender.as_ref().map(|sender| sender.row());
        let batches = routes.encode_batches(
            origin,
            &mqtt_properties::to_routed(message, client_id),
            clock::now(),
            twin.as_ref().map(|row| row as &dyn Row),
        );
        // The frontend refuses such a message, unless the route is newer than its check.
        match message.payload.len() + message.properties.len() {
            size if size > D2C_MESSAGE_BYTES_MAX && !batches.is_empty() => {
                Err(HubError::MessageTooLarge { size, max: D2C_MESSAGE_BYTES_MAX })
            }
            _ => Ok(batches),
        }
    }
}
