//! Holds back messages that may have expired during a stop of the hub (design.md 5).

use super::delivery::TURN_COST;
use super::session::Session;
use super::{Context, RECEIVER_COST};
use crate::HubError;
use crate::clock_history::Expiry;
use crate::topics::{Serial, TopicMessage};

impl Context {
    pub(super) fn check_expiry(&self, message: &TopicMessage) -> Expiry {
        match message.expires {
            Some(deadline) if deadline <= self.conditions.now => Expiry::Expired,
            Some(deadline) if message.expiry_run < self.conditions.run => {
                self.host.check_expiry(deadline, message.expiry_run)
            }
            _ => Expiry::Valid,
        }
    }
}

impl Session {
    /// Whether the first waiting message is neither sent nor dropped, because a correction of the clock may release it. Messages keep
    /// their order, so it gives way to a valid one, unless a time server is about to decide.
    pub(super) fn must_hold(
        &mut self,
        expiry: Expiry,
        context: &mut Context,
    ) -> Result<bool, HubError> {
        match expiry {
            Expiry::Valid | Expiry::Expired => Ok(false),
            Expiry::Pending | Expiry::Unconfirmed => {
                Ok(!self.find_valid(context)? || expiry == Expiry::Pending)
            }
        }
    }

    /// Continues the search for a valid message among the waiting ones.
    fn find_valid(&mut self, context: &mut Context) -> Result<bool, HubError> {
        let (waiting, end) = (self.queue.waiting(), context.changes.cost + TURN_COST);
        let first = waiting.partition_point(|entry| entry.message.serial <= self.held_through);
        for entry in waiting.range(first..) {
            context.changes.cost += RECEIVER_COST;
            let message = entry.message.load(&*context.host, &mut context.changes.cost)?;
            if context.check_expiry(&message) == Expiry::Valid {
                return Ok(true);
            }
            self.held_through = entry.message.serial;
            if context.changes.cost >= end {
                self.wake(context);
                break;
            }
        }
        Ok(false)
    }

    /// Judges the held messages again, after a change of the clock.
    pub(super) fn review_held(&mut self, context: &mut Context) {
        if std::mem::take(&mut self.held_through) > Serial::default() {
            self.wake(context);
        }
    }
}
