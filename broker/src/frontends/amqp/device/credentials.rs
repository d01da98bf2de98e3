//! Renewal and expiry of the credentials of a connection's identities.

use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Connection, Error, condition};

use super::Devices;
use super::operation::Operation;
use crate::frontends::amqp::reports::report_close;
use crate::router::request::Credentials;

impl Devices {
    /// Passes new credentials to the device actors of all identities for which `is_renewed` is true.
    pub(crate) fn renew(
        &mut self,
        is_renewed: impl Fn(&IdentityId) -> bool,
        credentials: &Credentials,
    ) {
        for (number, device) in self.devices.iter_mut().enumerate() {
            let Some(device) = device else { continue };
            if device.session().is_some() && is_renewed(&device.identity) {
                device.operations.retain(|operation| !matches!(operation, Operation::Renew { .. }));
                let credentials = credentials.clone();
                device.operations.push(Operation::Renew { credentials, pending: None });
                self.touched.push(number as u32);
            }
        }
    }

    /// Detaches the identities that logged in with a token, except those for which `may_stay` is true.
    pub(crate) fn expire(
        &mut self,
        may_stay: impl Fn(&IdentityId) -> bool,
        connection: &mut Connection,
    ) {
        let error = Error::new(condition::UNAUTHORIZED_ACCESS, "the token has expired");
        for number in 0..self.devices.len() {
            let device = self.devices[number].as_ref();
            if let Some(device) =
                device.filter(|device| device.has_token() && !may_stay(&device.identity))
            {
                device.record(report_close(Some(&error)));
                self.remove(number as u32, Some(&error), connection);
            }
        }
    }
}
