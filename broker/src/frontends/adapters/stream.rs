//! The stream of an adapter: attaches and detaches devices, and passes requests to their tasks.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::mpsc;
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdError, IdentityId};
use ironhub_domain::limits::DEVICE_ID_CHARS_MAX;
use ironhub_gateway_proto::v1::request::Operation;
use ironhub_gateway_proto::v1::{self, AdapterBatch, Request, response};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};
use tonic::{Code, Status, Streaming};

use super::deadline::deadline;
use super::device::{Device, Queued};
use super::errors::Refusal;
use super::login::AdapterLogin;
use super::metrics::{self, OpenStream, RequestCounters};
use super::operation::{self, Call, DeviceRequest};
use super::outbox::{Answer, Outbox};
use super::weight::{self, DeviceLoad, StreamLoad, Weight};
use super::{AdapterContext, replies};
use crate::device_log::{Cause, Event, Report};
use crate::frontends::session::{Inbox, parse_model_id};
use crate::net::{Login, turns};
use crate::router::DeviceSession;
use crate::router::request::{ConnectRequest, Credentials, SessionStart};

/// Maximum number of devices of a stream. Each needs some kilobytes.
const DEVICES_MAX: usize = 10_000;
/// Memory of an attached device, which counts as memory of the connection.
const DEVICE_BYTES: usize = 4 * 1024;
/// Maximum number of requests in a batch. Decoded, a tiny request needs some hundred bytes, which stay in memory while the
/// adapter does not read its events.
const REQUESTS_MAX: usize = 8192;
/// Longest `device/module`.
const NAME_BYTES_MAX: usize = 2 * DEVICE_ID_CHARS_MAX + 1;
/// Interval for checking the credentials and the memory of the adapter.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Time limit for requests in progress when a stream ends.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// A stream and its devices.
pub(super) struct AdapterStream {
    context: Arc<AdapterContext>,
    login: Rc<RefCell<AdapterLogin>>,
    /// The login of the connection, which counts its memory.
    connection: Login,
    outbox: Outbox,
    counters: RequestCounters,
    devices: HashMap<Rc<str>, Attached>,
    tasks: JoinSet<Rc<str>>,
    load: Rc<StreamLoad>,
    logins: Arc<Semaphore>,
}

struct Attached {
    /// Bounded by `load`. A channel of tokio would need 1 KB for each idle device.
    requests: mpsc::UnboundedSender<Box<Queued>>,
    load: Rc<DeviceLoad>,
}

/// The reason for which a stream ends.
enum End {
    /// The adapter closed the stream or the connection.
    Adapter,
    /// The adapter sent invalid data.
    Malformed(Status),
    /// The adapter does not read its events.
    Stalled,
    /// The adapter uses too much memory.
    Memory,
    /// The credentials of the adapter have expired or were removed.
    Revoked(&'static str),
    /// The credentials of the adapter cannot be checked.
    NoLeader,
    ShuttingDown,
}

impl End {
    fn label(&self) -> &'static str {
        match self {
            Self::Adapter => "disconnect",
            Self::Malformed(_) => "malformed",
            Self::Stalled => "write_stalled",
            Self::Memory => "memory",
            Self::Revoked(_) => "revoked",
            Self::NoLeader | Self::ShuttingDown => "shutting_down",
        }
    }
}

impl AdapterStream {
    pub(super) fn new(
        context: Arc<AdapterContext>,
        login: AdapterLogin,
        connection: Login,
        outbox: Outbox,
        logins: Arc<Semaphore>,
    ) -> Self {
        let devices = HashMap::new();
        let tasks = JoinSet::new();
        let login = Rc::new(RefCell::new(login));
        let counters = RequestCounters::default();
        let load = Rc::new(StreamLoad::new(connection.clone()));
        Self { context, login, connection, outbox, counters, devices, tasks, load, logins }
    }

    /// Serves the adapter until the stream ends, and disconnects its devices.
    pub(super) async fn run(mut self, batches: Streaming<AdapterBatch>) {
        let _open = OpenStream::new();
        let context = self.context.clone();
        let login = self.login.clone();
        let outbox = self.outbox.clone();
        let connection = self.connection.clone();
        // Independent of `serve`, which waits for an adapter that does not read.
        let end = tokio::select! {
            end = review(&context, &login, &connection) => end,
            () = outbox.wait_for_stall() => End::Stalled,
            end = self.serve(batches) => end,
        };
        metrics::count_close(end.label());
        tracing::debug!(reason = end.label(), devices = self.tasks.len(), "adapter stream ended");
        // Without senders, the tasks end after their last request.
        self.devices.clear();
        let status = match end {
            End::Adapter => None,
            End::Malformed(status) => Some(status),
            // Nothing that a revoked adapter sent may take effect, and a stalled one would block the tasks.
            End::Stalled => {
                self.tasks.abort_all();
                Some(Status::resource_exhausted("the adapter did not read its events in time"))
            }
            End::Memory => {
                self.tasks.abort_all();
                Some(Status::resource_exhausted("memory limit of the adapter exceeded"))
            }
            End::Revoked(why) => {
                self.tasks.abort_all();
                Some(Status::unauthenticated(why))
            }
            End::NoLeader => {
                Some(Status::unavailable("the partition of the adapter has no leader"))
            }
            End::ShuttingDown => Some(Status::unavailable("the hub is shutting down")),
        };
        let finished = async { while self.tasks.join_next().await.is_some() {} };
        let _ = timeout(CLOSE_TIME_MAX, finished).await;
        if let Some(status) = status {
            self.outbox.end(status);
        }
    }

    async fn serve(&mut self, mut batches: Streaming<AdapterBatch>) -> End {
        let mut draining = self.context.draining.clone();
        let mut is_draining = false;
        loop {
            // The actors close the sessions of all devices.
            if is_draining && self.tasks.is_empty() {
                return End::ShuttingDown;
            }
            tokio::select! {
                _ = draining.wait_for(|draining| *draining), if !is_draining => is_draining = true,
                Some(ended) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    if let Ok(name) = ended
                        && self.devices.get(&name).is_some_and(|device| device.requests.is_closed())
                    {
                        self.devices.remove(&name);
                    }
                }
                batch = next(&self.load, &mut batches) => match batch {
                    Ok(Some(batch)) if batch.requests.len() > REQUESTS_MAX => {
                        let why = format!("a batch must have at most {REQUESTS_MAX} requests");
                        return End::Malformed(Status::invalid_argument(why));
                    }
                    Ok(Some(batch)) => {
                        let size = batch.requests.len() * size_of::<Request>();
                        let _held = self.connection.hold(size);
                        for request in batch.requests {
                            self.load.has_room().await;
                            self.take(request).await;
                            turns::pause().await;
                        }
                    }
                    Ok(None) => return End::Adapter,
                    // tonic reports lost connections with these codes.
                    Err(status) if matches!(status.code(), Code::Cancelled | Code::Unknown) => {
                        return End::Adapter;
                    }
                    Err(status) => return End::Malformed(status),
                },
            }
        }
    }

    async fn take(&mut self, Request { id, device, operation }: Request) {
        if device.len() > NAME_BYTES_MAX {
            let error = HubError::from(IdError::TooLong(device.len()));
            // Without the name, which could be much longer than the rest of the request.
            return self.outbox.respond("", id, Err(error.into())).await;
        }
        let event = replies::refusal_event(matches!(operation, Some(Operation::Telemetry(_))));
        let accepted = match operation {
            None => Err(Refusal::UnknownOperation),
            Some(operation) => {
                self.counters.count(operation::label(&operation));
                match operation {
                    Operation::Attach(attach) => self.attach(id, &device, *attach),
                    Operation::Renew(credentials) if device.is_empty() => {
                        let renewed = self.renew(credentials).await;
                        return self.outbox.respond(&device, id, renewed).await;
                    }
                    operation => self.pass(id, &device, operation),
                }
            }
        };
        if let Err(refusal) = accepted {
            self.outbox.respond_as(event, &device, id, Err(refusal)).await;
        }
    }

    async fn renew(&mut self, credentials: v1::Credentials) -> Answer {
        let Some(v1::credentials::Kind::Token(token)) = credentials.kind else {
            let why = "an adapter can renew only a token";
            return Err(HubError::InvalidArgument(why.into()).into());
        };
        let login = self.login.borrow().clone();
        let login = login.renew(&token, &self.context.router).await?;
        let expires_ms = login.expires().map_or(0, operation::ms);
        self.login.replace(login);
        Ok(Some(response::Result::Renewed(v1::Renewed { expires_ms })))
    }

    /// Starts the task of a device, which opens its session.
    fn attach(&mut self, id: u64, device: &str, attach: v1::Attach) -> Result<(), Refusal> {
        if self.devices.get(device).is_some_and(|attached| !attached.requests.is_closed()) {
            return Err(Refusal::AlreadyAttached(device.to_owned()));
        }
        if self.tasks.len() >= DEVICES_MAX {
            return Err(Refusal::TooManyDevices { max: DEVICES_MAX });
        }
        let identity = operation::identity(device)?;
        let hub_host = self.context.router.hub_host();
        let presented = operation::credentials(attach.credentials, &identity, hub_host)?;
        let model_id = parse_model_id(&attach.model_id)?;
        let (requests, received) = mpsc::unbounded();
        let name: Rc<str> = device.into();
        self.devices.insert(name.clone(), Attached { requests, load: Rc::default() });
        let context = self.context.clone();
        let login = self.login.borrow().clone();
        let outbox = self.outbox.clone();
        let logins = self.logins.clone();
        let held = self.connection.hold(DEVICE_BYTES);
        let task_name = name.clone();
        // A task keeps the memory of its largest state, so all but the waiting is boxed.
        let log_in = Box::pin(async move {
            let expires = presented.as_ref().is_some_and(|(_, expires)| *expires);
            // A login that its adapter has given up must not close the next session of the device.
            let opened = tokio::select! {
                biased;
                () = outbox.wait_for_close() => return None,
                opened = async {
                    // The semaphore is never closed.
                    let _turn = logins.acquire().await;
                    open(&context, &login, &outbox, identity, presented, model_id).await
                } => opened,
            };
            match opened {
                Ok(opened) => {
                    let attached = v1::Attached {
                        requests_max: weight::REQUESTS_MAX as u32,
                        request_bytes_max: weight::DEVICE_BYTES_MAX as u32,
                    };
                    let attached = response::Result::Attached(attached);
                    outbox.respond(&name, id, Ok(Some(attached))).await;
                    Some(Box::new(Device::new(name, context, outbox, opened, received, expires)))
                }
                Err(error) => {
                    outbox.respond_without_record(&name, id, Err(error.into())).await;
                    replies::refuse(&name, &outbox, received).await;
                    None
                }
            }
        });
        self.tasks.spawn_local(async move {
            let _held = held;
            let device = log_in.await;
            if let Some(device) = device {
                device.run().await;
            }
            task_name
        });
        Ok(())
    }

    /// Passes a request to the task of its device.
    fn pass(&mut self, id: u64, device: &str, operation: Operation) -> Result<(), Refusal> {
        let attached =
            self.devices.get(device).ok_or_else(|| Refusal::NotAttached(device.to_owned()))?;
        let is_detach = matches!(operation, Operation::Detach(_));
        let bytes = operation::size(&operation);
        let weight = Weight::admit(bytes, &attached.load, &self.load);
        if weight.is_none() && !is_detach {
            return Err(Refusal::WindowExceeded);
        }
        let request = match operation {
            Operation::Renew(credentials) => {
                let identity = operation::identity(device)?;
                let hub_host = self.context.router.hub_host();
                let presented = operation::credentials(Some(credentials), &identity, hub_host)?;
                let (credentials, expires) = presented.unwrap_or_default();
                DeviceRequest::Call(Call::Renew { credentials, expires })
            }
            operation => DeviceRequest::read(operation)?,
        };
        let sent = attached.requests.unbounded_send(Box::new(Queued { id, request, weight }));
        if is_detach {
            self.devices.remove(device);
        }
        sent.map_err(|_| Refusal::NotAttached(device.to_owned()))
    }
}

/// Waits until the credentials of the adapter have expired or were removed, or its connection must close.
async fn review(
    context: &AdapterContext,
    login: &RefCell<AdapterLogin>,
    connection: &Login,
) -> End {
    let mut review = interval(REVIEW_EVERY);
    loop {
        review.tick().await;
        if connection.must_close() {
            return End::Memory;
        }
        let current = login.borrow().clone();
        match current.is_valid(&context.router).await {
            Ok(true) => {}
            Ok(false) => return End::Revoked("the credentials of the adapter were removed"),
            Err(_) => return End::NoLeader,
        }
        if deadline(login.borrow().expires(), context) <= Instant::now() {
            return End::Revoked("the token of the adapter has expired");
        }
    }
}

/// Reads the next batch when there is room for it.
async fn next(
    load: &StreamLoad,
    batches: &mut Streaming<AdapterBatch>,
) -> Result<Option<AdapterBatch>, Status> {
    load.has_room().await;
    batches.message().await
}

/// Opens the session of a device: with its own credentials, or as a device below the adapter's edge device.
async fn open(
    context: &AdapterContext,
    login: &AdapterLogin,
    outbox: &Outbox,
    identity: IdentityId,
    presented: Option<(Credentials, bool)>,
    model_id: Option<String>,
) -> Result<(DeviceSession, Arc<Inbox>), HubError> {
    let inbox: Arc<Inbox> = Arc::new(Inbox::default());
    let has_credentials = presented.is_some();
    let (credentials, _) = presented.unwrap_or_default();
    let request = ConnectRequest {
        identity,
        credentials: Credentials { client: Some(outbox.client), ..credentials },
        start: SessionStart::None,
        model_id,
        protocol: "gateway",
        sink: inbox.clone(),
    };
    let session = match login {
        AdapterLogin::EdgeDevice(login) if !has_credentials => {
            context.router.connect_below(request, login).await?
        }
        AdapterLogin::Policy(_) if !has_credentials => {
            let why = "the credentials of the device are missing";
            let report = Report::new(Event::ConnectionRefused, Cause::TokenMissing, why);
            outbox.record(&request.identity.to_string(), report);
            return Err(HubError::Unauthorized(why.into()));
        }
        AdapterLogin::Policy(_) | AdapterLogin::EdgeDevice(_) => {
            context.router.connect(request).await?
        }
    };
    Ok((session, inbox))
}
