//! Writes to the device log for identities that have logged in.

use ironhub_wire::amqp::{Error, LinkId};

use super::Devices;
use super::session::Device;
use crate::device_log::{self, Report};
use crate::frontends::amqp::reports::report_close;

impl Device {
    /// Does nothing before the login, because the identity is then only a claim.
    pub(super) fn record(&self, report: Report) {
        if self.session().is_some() {
            device_log::record(
                report.with_identity(self.identity.clone()).with_client(self.client),
            );
        }
    }
}

impl Devices {
    /// Removes a link, and the identity if this was its last link.
    pub(crate) fn on_detached(&mut self, link: LinkId, error: Option<&Error>) {
        let Some(device) = self.touch(link) else { return };
        device.on_detached(link);
        if error.is_some() || device.is_unused() {
            device.record(report_close(error));
        }
        if let Some(number) = self.links.remove(link) {
            self.remove_if_unused(number);
        }
    }

    /// Ends all sessions, because the connection has ended.
    pub(crate) fn clear(&mut self, report: &Report) {
        for device in self.devices.drain(..).flatten() {
            device.record(report.clone());
            device.leave();
        }
        self.links.clear();
        self.held = 0;
        self.timers.clear();
    }
}
