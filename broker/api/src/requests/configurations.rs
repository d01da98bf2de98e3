//! Requests about automatic device configurations (service-protocols.md 2.11).

use ironhub_domain::configuration::rollout::{RolloutAction, RolloutCounts};
use ironhub_domain::configuration::{
    Configuration, ConfigurationId, ConfigurationRequest, DirectContent, MetricResults,
};
use ironhub_domain::ids::DeviceId;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;

request! {
    /// Returns all configurations in the order of their ids.
    50 ListConfigurations {} -> Vec<Configuration>, Read at |_| Place::Hub;

    /// Reads a configuration.
    51 GetConfiguration { 1 id: ConfigurationId } -> Configuration, Read at |_| Place::Hub;

    /// Creates a configuration, or updates it if there is a condition.
    52 PutConfiguration { 1 request: ConfigurationRequest, 2 if_match: Option<IfMatch> } -> Configuration,
    Change at |_| Place::Hub;

    /// Deletes a configuration. Its values are removed from the twins in the background.
    53 DeleteConfiguration { 1 id: ConfigurationId, 2 if_match: Option<IfMatch> } -> (),
    Change at |_| Place::Hub;

    /// Returns the metrics of a configuration, which are at most a few seconds old.
    54 CountConfiguration { 1 configuration: Configuration } -> MetricResults, Read at |_| Place::Hub;

    /// Writes the content of a configuration to the twins of a device and its modules, once.
    55 ApplyContent { 1 device: DeviceId, 2 content: DirectContent } -> (),
    Change at |_| Place::Here;

    /// Returns the newest count of the devices of a rollout, with its time. Waits a moment for a new one if it is old. Since version 0.2.
    56 CountRollout { 1 id: ConfigurationId } -> Json<Option<(UnixMs, RolloutCounts)>>, Repeatable at |_| Place::Hub;

    /// Pauses, resumes, advances or rolls back a rollout. Since version 0.2.
    57 ControlRollout { 1 id: ConfigurationId, 2 action: RolloutAction, 3 stage: Option<u64> } -> Configuration, Change at |_| Place::Hub;
}
