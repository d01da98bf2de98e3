//! Requests about [losses](ironhub_domain::loss). Since version 0.3.

use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::loss::{Loss, LossReport};
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;

request! {
    /// Stores a loss, or adds to one. A repetition changes nothing.
    400 RecordLoss { 1 report: Json<LossReport> } -> (), Repeatable at |_| Place::Hub;

    /// Returns the losses that nobody has dismissed, the oldest first.
    401 ListLosses {} -> Json<Vec<Loss>>, Read at |_| Place::Hub;

    /// Dismisses a loss, and returns whether there was one with this id.
    402 DismissLoss { 1 id: String } -> bool, Change at |_| Place::Hub;

    /// Lets the numbers of some devices after `after` jump as after a restore, and at first all others of the partition. Returns the next `after`.
    403 SkipLostNumbers { 1 partition: PartitionId, 2 time: UnixMs, 3 after: Option<DeviceId> } -> Option<DeviceId>,
        Repeatable at |request| Place::leader_of(request.partition);
}
