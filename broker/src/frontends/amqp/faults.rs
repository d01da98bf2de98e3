//! Injects the faults that devices request (`docs/features/fault-injection.md`). The conditions and frames are chosen so that
//! all SDKs react: the Node SDK gives up after other conditions, and ignores a `close` without `end` and a `detach`
//! without an error.

use ironhub_domain::fault_injection::{AmqpFault, AmqpLink};
use ironhub_wire::amqp::{Error, LinkId, condition};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::connection::ClientConnection;
use super::device::DueFault;
use super::links::Link;

pub(super) const TEXT: &str = "fault injection";

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    pub(super) fn work_faults(&mut self) {
        for due in self.devices.take_faults() {
            tracing::debug!(fault = ?due.fault, "fault injected");
            self.inject(due);
        }
    }

    fn inject(&mut self, DueFault { link, fault, duration }: DueFault) {
        match fault {
            AmqpFault::DropTcp => self.is_dropped = true,
            AmqpFault::FailConnection => {
                self.close_with(Error::new(condition::INTERNAL_ERROR, TEXT));
            }
            AmqpFault::CloseConnection => self.close_because(TEXT.to_owned(), None),
            // After the link was detached, its channel may belong to another device.
            _ if !self.devices.has_link(link) => {}
            AmqpFault::EndSession => {
                let error = Error::new(condition::INTERNAL_ERROR, TEXT);
                self.connection.end_session(link.channel(), Some(error));
            }
            AmqpFault::Detach(wanted) => {
                let link = self.find_link(link, wanted).unwrap_or(link);
                let error = Error::new(condition::DETACH_FORCED, TEXT);
                self.devices.on_detached(link, Some(&error));
                self.detach(link, error);
            }
            AmqpFault::Refuse(refusal) => {
                self.devices.refuse(link, refusal, Instant::now() + duration);
            }
        }
    }

    fn first_link(&self, is_wanted: impl Fn(&Link) -> bool) -> Option<LinkId> {
        self.links.iter().find(|(_, link)| is_wanted(link)).map(|(id, _)| id)
    }

    fn find_link(&self, requested_on: LinkId, wanted: AmqpLink) -> Option<LinkId> {
        match wanted {
            AmqpLink::CbsRequests => self.first_link(|link| matches!(link, Link::CbsRequests)),
            AmqpLink::CbsReplies => self.first_link(|link| matches!(link, Link::CbsReplies)),
            AmqpLink::Telemetry
            | AmqpLink::C2d
            | AmqpLink::MethodRequests
            | AmqpLink::MethodResponses
            | AmqpLink::TwinRequests
            | AmqpLink::TwinResponses => self.devices.sibling(requested_on, wanted),
        }
    }
}
