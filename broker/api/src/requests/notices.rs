//! Requests of services about feedback and file upload notifications (service-protocols.md 3.5, 3.6).

use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::notice::NoticeKind;

use crate::Place;
use crate::views::NoticeBatch;

request! {
    /// Locks and returns the next batch, if one is due.
    70 TakeNotices { 1 kind: NoticeKind } -> Option<NoticeBatch>, Change at |_| Place::Hub;

    /// Settles a batch. "Complete" and "reject" delete its notifications, "abandon" makes them available again.
    71 SettleNotices { 1 kind: NoticeKind, 2 lock: LockToken, 3 settlement: Settlement } -> (),
    Change at |_| Place::Hub;

    /// Makes a batch available again immediately and without counting the delivery.
    72 ReleaseNotices { 1 kind: NoticeKind, 2 lock: LockToken } -> (), Repeatable at |_| Place::Hub;
}
