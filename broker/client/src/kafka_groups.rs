//! The consumer groups of Kafka clients.

use hyper::Method;
use ironhub_api::replies::kafka::{KafkaGroup, OffsetChange};
use ironhub_api::replies::management::ResourceList;
use serde_json::Value;

use crate::percent::encode;
use crate::rest::Call;
use crate::{ClientError, RestClient};

impl RestClient {
    /// Lists the groups, without the lag of each partition.
    pub async fn kafka_groups(&self) -> Result<Vec<KafkaGroup>, ClientError> {
        let list: ResourceList<_> = self.fetch(Call::new(Method::GET, "/kafkaGroups")).await?;
        Ok(list.value)
    }

    /// Returns a group with its members, its lag and its last rebalances.
    pub async fn kafka_group(&self, name: &str) -> Result<KafkaGroup, ClientError> {
        self.fetch(Call::new(Method::GET, path(name))).await
    }

    /// Sets the offsets of a group without members.
    pub async fn reset_kafka_group(
        &self,
        name: &str,
        body: &Value,
    ) -> Result<Vec<OffsetChange>, ClientError> {
        let list: ResourceList<_> =
            self.fetch(Call::new(Method::POST, path(name) + "/reset").json(body)).await?;
        Ok(list.value)
    }

    /// Deletes a group without members.
    pub async fn delete_kafka_group(&self, name: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, path(name))).await.map(drop)
    }
}

fn path(name: &str) -> String {
    format!("/kafkaGroups/{}", encode(name))
}
