//! Requests about [losses](ironhub_domain::loss). Since version 0.3.

use ironhub_domain::loss::{Loss, LossReport};

use crate::Place;
use crate::replies::Json;

request! {
    /// Stores a loss, or adds to one. A repetition changes nothing.
    400 RecordLoss { 1 report: Json<LossReport> } -> (), Repeatable at |_| Place::Hub;

    /// Returns the losses that nobody has dismissed, the oldest first.
    401 ListLosses {} -> Json<Vec<Loss>>, Read at |_| Place::Hub;

    /// Dismisses a loss, and returns whether there was one with this id.
    402 DismissLoss { 1 id: String } -> bool, Change at |_| Place::Hub;
}
