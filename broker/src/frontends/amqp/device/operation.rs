//! Pending requests to the device actor.

use std::task::{Context, Poll};

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_wire::amqp::{DeliveryState, LinkId, MessageId};

use super::telemetry::IncomingDelivery;
use crate::frontends::session::poll_reply;
use crate::router::DeviceSession;
use crate::router::request::{Connected, Credentials, DeviceTwin, Pending};

/// A request that arrived on a twin link.
pub(super) struct RequestContext {
    pub(super) incoming: IncomingDelivery,
    pub(super) correlation: Option<MessageId>,
}

/// A request to the device actor.
pub(super) enum Operation {
    /// Reads the twin. Here and below, `pending` is `None` until the device actor has accepted the request.
    Twin {
        context: RequestContext,
        pending: Option<Pending<DeviceTwin>>,
    },
    /// Updates the reported properties.
    Patch {
        context: RequestContext,
        if_version: Option<u64>,
        patch: Bytes,
        pending: Option<Pending<u64>>,
    },
    /// Settles a cloud-to-device message.
    Settle(Settle),
    Renew {
        credentials: Credentials,
        pending: Option<Pending<Connected>>,
    },
}

/// See [`Operation::Settle`].
pub(super) struct Settle {
    pub(super) link: LinkId,
    pub(super) delivery: u32,
    pub(super) lock: LockToken,
    pub(super) how: Settlement,
    /// The client waits for a confirmation.
    pub(super) confirm: Option<DeliveryState>,
    pub(super) pending: Option<Pending<()>>,
}

/// The result of an operation.
pub(super) enum Done {
    Twin(RequestContext, Result<DeviceTwin, HubError>),
    Patched(RequestContext, Result<u64, HubError>),
    Settled(Settle, Result<(), HubError>),
    Renewed(Result<Connected, HubError>),
}

/// The result of polling an operation.
pub(super) enum Progress {
    Done(Done),
    Waiting(Operation),
    /// The device actor was busy; poll again after a pause.
    Busy(Operation),
}

impl Operation {
    /// Whether the device actor has not accepted the request yet.
    pub(super) fn is_waiting(&self) -> bool {
        match self {
            Self::Twin { pending, .. } => pending.is_none(),
            Self::Patch { pending, .. } => pending.is_none(),
            Self::Settle(settle) => settle.pending.is_none(),
            Self::Renew { pending, .. } => pending.is_none(),
        }
    }

    pub(super) fn is_waiting_settlement(&self) -> bool {
        matches!(self, Self::Settle(_)) && self.is_waiting()
    }

    /// Whether the operation must complete even if the client disconnects.
    pub(super) fn outlives_client(&self) -> bool {
        match self {
            Self::Patch { .. } | Self::Settle(_) => self.is_waiting(),
            Self::Twin { .. } | Self::Renew { .. } => false,
        }
    }

    pub(super) fn poll(self, cx: &mut Context<'_>, session: &DeviceSession) -> Progress {
        match self {
            Self::Twin { context, mut pending } => {
                match poll_pending(cx, &mut pending, || session.twin()) {
                    PollResult::Done(result) => Progress::Done(Done::Twin(context, result)),
                    PollResult::Waiting => Progress::Waiting(Self::Twin { context, pending }),
                    PollResult::Busy => Progress::Busy(Self::Twin { context, pending }),
                }
            }
            Self::Patch { context, if_version, patch, mut pending } => {
                match poll_pending(cx, &mut pending, || {
                    session.patch_reported(patch.clone(), if_version)
                }) {
                    PollResult::Done(result) => Progress::Done(Done::Patched(context, result)),
                    PollResult::Waiting => {
                        Progress::Waiting(Self::Patch { context, if_version, patch, pending })
                    }
                    PollResult::Busy => {
                        Progress::Busy(Self::Patch { context, if_version, patch, pending })
                    }
                }
            }
            Self::Settle(mut settle) => {
                let lock = settle.lock;
                let how = settle.how;
                match poll_pending(cx, &mut settle.pending, || session.settle_c2d(lock, how)) {
                    PollResult::Done(result) => Progress::Done(Done::Settled(settle, result)),
                    PollResult::Waiting => Progress::Waiting(Self::Settle(settle)),
                    PollResult::Busy => Progress::Busy(Self::Settle(settle)),
                }
            }
            Self::Renew { credentials, mut pending } => {
                match poll_pending(cx, &mut pending, || session.renew(credentials.clone())) {
                    PollResult::Done(result) => Progress::Done(Done::Renewed(result)),
                    PollResult::Waiting => Progress::Waiting(Self::Renew { credentials, pending }),
                    PollResult::Busy => Progress::Busy(Self::Renew { credentials, pending }),
                }
            }
        }
    }
}

enum PollResult<T> {
    Done(Result<T, HubError>),
    Waiting,
    Busy,
}

fn poll_pending<T>(
    cx: &mut Context<'_>,
    pending: &mut Option<Pending<T>>,
    start: impl FnOnce() -> Result<Pending<T>, HubError>,
) -> PollResult<T> {
    let answer = match pending {
        Some(answer) => answer,
        None => match start() {
            Ok(answer) => pending.insert(answer),
            Err(HubError::Busy) => return PollResult::Busy,
            Err(error) => return PollResult::Done(Err(error)),
        },
    };
    match poll_reply(answer, cx) {
        Poll::Ready(result) => PollResult::Done(result),
        Poll::Pending => PollResult::Waiting,
    }
}
