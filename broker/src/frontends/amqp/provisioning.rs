//! The connection of a device that registers itself. It has two links, and one request at a time.
//!
//! A device with a key is recognized by its SASL user name, and one with a certificate by the address of its first link. Each
//! request is authenticated, because only a rejected delivery can say why a device is refused or when it should retry.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::provisioning::MESSAGE_BYTES_MAX;
use ironhub_domain::provisioning::device_api::{DeviceAction, DeviceResponse};
use ironhub_wire::amqp::limits::OUTPUT_BYTES_HIGH;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{
    Attach, AttachReply, DeliveryState, Error, Event, LinkId, Map, Message, MessageId, Properties,
    Role, Value, condition,
};
use ironhub_wire::provisioning::RegistrationPath;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};

use super::address::{self, Address};
use super::connection::ClientConnection;
use super::links::address_of;
use super::listener::CloseCause;
use crate::net::{budget, turns};
use crate::router::request::Credentials;

/// Time for the next request, in addition to a time that the device was told to wait.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// Link credit for requests, and the number of responses that may wait for the credit of the client.
const REQUESTS_MAX: usize = 4;

/// The state of a device in addition to that of its connection.
struct Applicant {
    credentials: Credentials,
    /// The address of the links.
    address: Option<String>,
    responses_link: Option<LinkId>,
    responses: VecDeque<Bytes>,
    deadline: Instant,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Whether this event shows that a new connection is for provisioning.
    pub(super) fn starts_provisioning(&self, event: &Event) -> bool {
        match event {
            // The user names of the hub contain `@`, which neither an ID scope nor a registration id does.
            Event::SaslPlain { user, .. } => {
                RegistrationPath::parse(user.as_str()).is_some() && !user.as_str().contains('@')
            }
            Event::Attach { attach, .. } => {
                let text = address_of(attach);
                self.grants.len() == 0
                    && self.devices.is_empty()
                    && self.links.values().next().is_none()
                    && RegistrationPath::parse(address::relative(text)).is_some()
                    && Address::parse(text) == Address::Unknown
            }
            _ => false,
        }
    }

    /// Serves the rest of the connection, from the event `first` on.
    pub(super) async fn serve_provisioning(&mut self, first: Event) -> CloseCause {
        let credentials = Credentials {
            token: None,
            certificate: self.certificate.clone(),
            client: Some(self.devices.client),
            ..Credentials::default()
        };
        let mut applicant = Applicant {
            credentials,
            address: None,
            responses_link: None,
            responses: VecDeque::new(),
            deadline: Instant::now() + IDLE_TIME,
        };
        self.has_spoken = true;
        let mut draining = self.context.options.draining.clone();
        let mut next = Some(first);
        loop {
            let now = self.now();
            if let Some(event) =
                next.take().or_else(|| self.connection.poll(&mut self.socket.input, now))
            {
                self.on_provisioning_event(event, &mut applicant).await;
                self.send_responses(&mut applicant);
                turns::pause().await;
                continue;
            }
            let is_over = Instant::now() >= applicant.deadline || *draining.borrow_and_update();
            let is_within = self.count_provisioning_memory(&applicant);
            if is_over || !is_within || applicant.responses.len() > REQUESTS_MAX {
                self.connection
                    .close(Some(Error::new(condition::CONNECTION_FORCED, "connect again")));
                self.write_once().await;
                return CloseCause::Closed("closed by the hub".to_owned());
            }
            if self.connection.is_closed() && self.connection.output().is_empty() {
                return CloseCause::Closed("closed".to_owned());
            }
            let engine = Duration::from_millis(self.connection.next_deadline().saturating_sub(now));
            let due = applicant.deadline.min(Instant::now() + engine.min(IDLE_TIME));
            let transfer = poll_fn(|cx| {
                let has_written = self.socket.poll_write(cx, &mut self.connection, now)?;
                let may_read = self.connection.output_len() < OUTPUT_BYTES_HIGH;
                let has_moved = has_written || may_read && self.socket.poll_read(cx)?;
                if has_moved { Poll::Ready(Ok(())) } else { Poll::Pending }
            });
            tokio::select! {
                moved = transfer => {
                    if let Err(end) = moved {
                        return CloseCause::Socket(end);
                    }
                }
                () = sleep_until(due) => self.connection.tick(self.now()),
                Ok(()) = draining.changed() => {}
            }
        }
    }

    /// Returns whether the connection, and all of its enrollment together, are within their limits.
    fn count_provisioning_memory(&mut self, applicant: &Applicant) -> bool {
        self.socket.shrink();
        self.connection.shrink();
        let responses: usize = applicant.responses.iter().map(Bytes::len).sum();
        let input = self.socket.input.len();
        self.login.set_memory(self.connection.memory_bytes() + input + responses);
        self.connection.set_budget(budget::ANONYMOUS_BYTES, input) && !self.login.must_close()
    }

    async fn on_provisioning_event(&mut self, event: Event, applicant: &mut Applicant) {
        match event {
            Event::SaslPlain { password, .. } => {
                applicant.credentials.token = Some(password.as_str().to_owned());
                self.connection.sasl_outcome(true);
            }
            Event::Attach { link, attach } => self.attach_provisioning(link, &attach, applicant),
            Event::Transfer { link, delivery, settled, message, .. } => {
                let state = match self.answer_registration(&message, applicant).await {
                    Ok(response) => {
                        applicant.responses.push_back(response);
                        DeliveryState::Accepted
                    }
                    Err(error) => DeliveryState::rejection(error),
                };
                match (settled, state) {
                    (false, state) => self.connection.settle(link, delivery, state),
                    // The client waits for no disposition, so only the link can carry the error.
                    (true, DeliveryState::Rejected(error)) => {
                        self.connection.detach(link, error.map(|error| *error));
                    }
                    (true, _) => self.connection.return_credit(link),
                }
                // The disposition must precede the response.
                self.write_once().await;
            }
            Event::Sendable { link, drain: true } => {
                self.send_responses(applicant);
                self.connection.finish_drain(link);
            }
            Event::Disposition { link, delivery, settled: false, state } => {
                self.connection.settle_outgoing(link, delivery, state);
            }
            _ => {}
        }
    }

    fn attach_provisioning(&mut self, link: LinkId, attach: &Attach, applicant: &mut Applicant) {
        let path = address::relative(address_of(attach));
        if RegistrationPath::parse(path).is_none()
            || applicant.address.get_or_insert_with(|| path.to_owned()) != path
        {
            let text = "both links must have the address ID_SCOPE/registrations/ID";
            return self.connection.refuse(link, attach, Error::new(condition::NOT_FOUND, text));
        }
        let mut reply =
            AttachReply { max_message_size: MESSAGE_BYTES_MAX as u64, ..AttachReply::default() };
        match attach.role {
            Role::Sender => reply.credit = REQUESTS_MAX as u32,
            Role::Receiver => applicant.responses_link = Some(link),
        }
        self.connection.accept(link, attach, reply);
    }

    /// Returns the encoded response.
    async fn answer_registration(
        &mut self,
        message: &Bytes,
        applicant: &mut Applicant,
    ) -> Result<Bytes, Error> {
        let (action, correlation_id) = read_request(message)?;
        let path = applicant.address.as_deref().and_then(RegistrationPath::parse);
        let path = path.ok_or_else(|| Error::new(condition::NOT_FOUND, "address not found"))?;
        let router = &self.context.options.router;
        let admission = router.admit(path, &applicant.credentials, &self.login).await;
        let response = router.provision(admission, action).await;
        let wait = Duration::from_secs(response.retry_seconds.unwrap_or(0).into());
        applicant.deadline = Instant::now() + wait + IDLE_TIME;
        if response.status >= 300 {
            return Err(to_error(response));
        }
        let properties = Properties { correlation_id, ..Properties::default() };
        let message = MessageBuilder::with_capacity(1024).properties(&properties);
        // The Java and C SDKs read the section without checking that it exists.
        let message = message.application_properties(|map| {
            map.text("status").value(&Value::Int(response.status.into()));
            // The SDKs differ in the spelling.
            if let Some(seconds) = response.retry_seconds {
                for name in ["retry-after", "Retry-After"] {
                    map.text(name).value(&Value::String(seconds.to_string().into()));
                }
            }
        });
        Ok(message.data(response.body.as_bytes()).finish())
    }

    fn send_responses(&mut self, applicant: &mut Applicant) {
        while let Some(link) = applicant.responses_link
            && self.connection.can_send(link)
            && let Some(response) = applicant.responses.pop_front()
        {
            // If it fails, the device repeats its request.
            let _ = self.connection.send(link, Bytes::from_static(b"\0"), true, response);
        }
    }
}

fn read_request(message: &Bytes) -> Result<(DeviceAction, Option<MessageId>), Error> {
    let message = Message::split(message)?;
    let keys = message.application_properties()?;
    let action = match (keys.text("iotdps-operation-type"), keys.text("iotdps-operation-id")) {
        (Some("iotdps-register"), _) => DeviceAction::Register { body: message.body().bytes()? },
        (Some("iotdps-get-operationstatus"), Some(operation)) => {
            DeviceAction::Poll { operation: operation.to_owned() }
        }
        (Some("iotdps-get-registration"), _) => DeviceAction::Lookup,
        _ => {
            let text = "iotdps-operation-type must be iotdps-register, iotdps-get-registration, or iotdps-get-operationstatus \
                with iotdps-operation-id";
            return Err(Error::new(condition::ARGUMENT_ERROR, text));
        }
    };
    let properties = message.properties()?;
    Ok((action, properties.correlation_id.or(properties.message_id)))
}

/// The description is the JSON of the error, which the C# SDK parses. The Node SDK retries only if it is throttled.
fn to_error(response: DeviceResponse) -> Error {
    let Some(seconds) = response.retry_seconds else {
        let condition = match response.status {
            401 | 403 => condition::UNAUTHORIZED_ACCESS,
            404 => condition::NOT_FOUND,
            409 => condition::ALREADY_EXISTS,
            _ => condition::ARGUMENT_ERROR,
        };
        return Error::new(condition, response.body);
    };
    let seconds = Value::String(seconds.to_string().into());
    let info = Map::default().with("retry-after", seconds.clone()).with("Retry-After", seconds);
    Error::new(condition::DEVICE_THROTTLED, response.body).with_info(info)
}
