//! Requests of services to devices and modules: twins, cloud-to-device messages and direct methods.

use ironhub_domain::c2d::C2dMessage;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::TwinUpdate;

use crate::Place;
use crate::views::TwinView;

request! {
    /// Reads a twin with all acknowledged changes.
    20 GetTwin { 1 identity: IdentityId } -> TwinView, Read at |request| Place::Device(&request.identity.device);

    /// Updates tags and desired properties, and notifies the device if it is connected.
    21 UpdateTwin { 1 identity: IdentityId, 2 update: TwinUpdate, 3 if_match: IfMatch } -> TwinView,
    Change at |request| Place::Device(&request.identity.device);

    /// Adds a message to the C2D queue of the identity. Returns its sequence number when it is durable.
    22 SendC2d { 1 identity: IdentityId, 2 message: C2dMessage } -> u64,
    OrderedChange at |request| Place::Device(&request.identity.device);

    /// Deletes all messages in the C2D queue of the identity and returns their number.
    23 PurgeC2d { 1 identity: IdentityId } -> u32, Change at |request| Place::Device(&request.identity.device);

    /// Calls a direct method and waits for the response, within the timeouts of the call.
    24 InvokeMethod { 1 identity: IdentityId, 2 call: MethodCall } -> MethodAnswer,
    Change at |_| Place::Here;
}
