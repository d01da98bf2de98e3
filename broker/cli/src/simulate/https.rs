//! HTTPS transport of a simulated device (device-protocols.md 4). It sends telemetry, and polls for cloud-to-device
//! messages every second. Twins and methods are not available.
//!
//! A separate task sends the requests one after the other, so that no response is lost when a future of the device is
//! dropped.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ironhub_client::device_http::LockedMessage;
use ironhub_client::{Address, ClientError, DeviceHttp, Trust};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::device::IN_FLIGHT_MAX;
use super::event::{Action, C2dMessage, HubEvent, Ticket};
use super::transport::{Failure, Identity, Transport};

/// Polling interval for cloud-to-device messages.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for the last request when the connection closes.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum number of queued requests: telemetry, one poll, and one completion.
const REQUESTS_MAX: usize = IN_FLIGHT_MAX + 2;

enum Request {
    Send { number: u64, body: Bytes },
    Receive,
    Complete { lock: String, id: Option<String> },
}

enum Response {
    Event(HubEvent),
    /// The queue is empty, or a message lock is lost.
    Empty,
}

/// An authenticated HTTPS connection.
pub struct Https {
    requests: mpsc::Sender<Request>,
    responses: mpsc::Receiver<Result<Response, Failure>>,
    arrived: Option<Result<Response, Failure>>,
    /// Events that the device has not processed yet.
    ready: VecDeque<HubEvent>,
    worker: JoinHandle<()>,
    /// Time of the next poll; `None` while a poll is in progress.
    poll: Option<Instant>,
}

impl Https {
    /// Connects and polls for the first message, which also checks the key.
    pub async fn open(
        address: &Address,
        trust: &Trust,
        identity: &Identity,
    ) -> Result<Self, Failure> {
        let mut http = DeviceHttp::new(&identity.account, address, trust);
        let first = http.receive().await?;
        let poll = Some(Instant::now() + POLL_INTERVAL);
        let (requests, request_receiver) = mpsc::channel(REQUESTS_MAX);
        let (response_sender, responses) = mpsc::channel(REQUESTS_MAX);
        let worker = tokio::spawn(work(http, identity.clone(), request_receiver, response_sender));
        let ready = first.map(to_event).into_iter().collect();
        Ok(Self { requests, responses, arrived: None, ready, worker, poll })
    }

    async fn enqueue(&mut self, request: Request) -> Result<(), Failure> {
        if self.requests.send(request).await.is_ok() {
            return Ok(());
        }
        // The task sent its error before it ended.
        while let Some(response) = self.responses.recv().await {
            response?;
        }
        Err(connection_lost())
    }

    /// Polls for a message, unless the request queue is full.
    fn poll_queue(&mut self) {
        let is_queued = self.requests.try_send(Request::Receive).is_ok();
        self.poll = (!is_queued).then(|| Instant::now() + POLL_INTERVAL);
    }
}

impl Transport for Https {
    const HAS_TWIN: bool = false;

    async fn wait(&mut self) -> Result<(), Failure> {
        if self.ready.is_empty() && self.arrived.is_none() {
            let due = self.poll;
            tokio::select! {
                response = self.responses.recv() => self.arrived = Some(response.ok_or_else(connection_lost)?),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
        Ok(())
    }

    async fn take(&mut self) -> Result<Option<HubEvent>, Failure> {
        let now = Instant::now();
        match self.arrived.take().transpose()? {
            Some(Response::Event(hub_event)) => {
                if let HubEvent::Received(_) | HubEvent::Completed { .. } = &hub_event {
                    // There may be more messages in the queue.
                    self.poll = Some(now);
                }
                self.ready.push_back(hub_event);
            }
            Some(Response::Empty) => self.poll = Some(now + POLL_INTERVAL),
            None => {}
        }
        if self.poll.is_some_and(|due| due <= now) {
            self.poll_queue();
        }
        Ok(self.ready.pop_front())
    }

    async fn perform(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Send { number, body, .. } => self.enqueue(Request::Send { number, body }).await,
            Action::Complete { ticket, id } => {
                let lock = String::from_utf8_lossy(&ticket.0).into_owned();
                self.enqueue(Request::Complete { lock, id }).await
            }
            // Twins and methods are not available over HTTPS.
            Action::Respond { .. } | Action::ReadTwin | Action::Report(_) => Ok(()),
        }
    }

    async fn close(self) {
        drop(self.requests);
        // Wait for the current request. If it receives a message, the message would otherwise stay locked for a minute.
        let _ = timeout(CLOSE_TIME_MAX, self.worker).await;
    }
}

async fn work(
    mut http: DeviceHttp,
    identity: Identity,
    mut request_receiver: mpsc::Receiver<Request>,
    response_sender: mpsc::Sender<Result<Response, Failure>>,
) {
    while let Some(request) = request_receiver.recv().await {
        let response = execute(&mut http, &identity, request).await;
        let lost = response.is_err();
        if response_sender.send(response).await.is_err() || lost {
            return;
        }
    }
}

async fn execute(
    http: &mut DeviceHttp,
    identity: &Identity,
    request: Request,
) -> Result<Response, Failure> {
    match request {
        Request::Send { number, body } => {
            let id = number.to_string();
            let mut system = vec![("iothub-messageid", id.as_str())];
            if let Some(kind) = identity.content_type {
                system.extend([("iothub-contenttype", kind), ("iothub-contentencoding", "utf-8")]);
            }
            match http.send(&system, &identity.properties, body).await {
                Ok(()) => Ok(Response::Event(HubEvent::Stored { number })),
                Err(error) if is_message_error(&error) => {
                    let reason = error.to_string();
                    Ok(Response::Event(HubEvent::Rejected { number, reason }))
                }
                Err(error) => Err(error.into()),
            }
        }
        Request::Receive => {
            let message = http.receive().await?;
            Ok(message.map_or(Response::Empty, |message| Response::Event(to_event(message))))
        }
        Request::Complete { lock, id } => match http.complete(&lock).await {
            Ok(()) => Ok(Response::Event(HubEvent::Completed { id })),
            // The lock is lost. The hub will deliver the message again.
            Err(ClientError::Refused { status: 412, .. }) => Ok(Response::Empty),
            Err(error) => Err(error.into()),
        },
    }
}

/// Whether the error concerns only this message and not the connection.
fn is_message_error(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status: 400 | 413 | 429, .. })
}

fn to_event(message: LockedMessage) -> HubEvent {
    let LockedMessage { lock, id, properties, body } = message;
    let properties = properties.into_iter().map(|(name, value)| (name, Some(value))).collect();
    HubEvent::Received(C2dMessage { ticket: Ticket(lock.into()), id, properties, body })
}

fn connection_lost() -> Failure {
    Failure::Lost("connection lost".into())
}
