//! Connects and reconnects the simulated devices, and passes events and actions between device and transport.

use std::time::{Duration, SystemTime};

use backon::{BackoffBuilder, ExponentialBuilder};
use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_client::{ClientError, Stream, tls, websocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout_at};

use super::amqp::Amqp;
use super::device::Device;
use super::event::Event;
use super::fleet::Fleet;
use super::https::Https;
use super::mqtt::Mqtt;
use super::report::{Counts, Report};
use super::telemetry::Telemetry;
use super::transport::{Failure, Identity, Transport};
use super::{DEVICES_MAX, Protocol, SimulateArgs};
use crate::{CommandError, hint};

/// Maximum number of devices that connect at the same time.
const CONNECTS_MAX: usize = 32;
/// Number of attempts after which a device stops if it was never connected.
const FIRST_ATTEMPTS_MAX: u32 = 4;
/// Maximum delay between retries.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The delay before a retry doubles with each attempt.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(1))
    .with_max_delay(RETRY_DELAY_MAX)
    .without_max_times();
/// The first messages of all devices are spread over this time, or over one interval if that is shorter.
const SPREAD_MAX: Duration = Duration::from_secs(1);
/// Time limit for pending acknowledgements at the end.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

pub async fn run(args: &SimulateArgs) -> Result<(), CommandError> {
    let telemetry = Telemetry::of(args)?;
    let fleet = Fleet::select(args, &telemetry).await?;
    let devices = fleet.devices.len();
    if args.protocol == Protocol::Https {
        hint(
            "Over https, devices support no twins and direct methods, and poll for messages every second.",
        );
    }
    hint(&format!("Simulating {devices} over {}. Press Ctrl-C to stop.", args.protocol.name()));
    let messages = args.messages.filter(|messages| *messages > 0);
    let messages = messages.map(|messages| messages.saturating_mul(devices as u64));
    let report = Report::new(args, messages);
    let (stop, stopped) = watch::channel(false);
    let simulation = Simulation {
        args,
        telemetry,
        fleet,
        report,
        stopped,
        connect_permits: Semaphore::new(CONNECTS_MAX),
    };
    let started = Instant::now();
    let runs = simulation
        .fleet
        .devices
        .iter()
        .enumerate()
        .map(|(at, identity)| simulation.run_device(at, identity));
    let mut all =
        std::pin::pin!(stream::iter(runs).buffer_unordered(DEVICES_MAX).try_collect::<Vec<()>>());
    tokio::select! {
        outcome = &mut all => outcome.map(drop)?,
        signal = stop_signal(args.duration) => {
            signal?;
            stop.send_replace(true);
            all.await?;
        }
    }
    simulation.report.end(devices, args.protocol.name(), started.elapsed())?;
    check_counts(&simulation.report.counts(), devices, args.messages)
}

/// Waits for Ctrl-C, SIGTERM or the end of `--duration`.
async fn stop_signal(duration: Option<Duration>) -> std::io::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        _ = terminated.recv() => Ok(()),
        () = sleep(duration.unwrap_or_default()), if duration.is_some() => Ok(()),
    }
}

fn check_counts(
    counts: &Counts,
    devices: usize,
    messages: Option<u64>,
) -> Result<(), CommandError> {
    let successes = if messages == Some(0) { counts.connected } else { counts.stored };
    let reason = match (counts.gave_up, successes) {
        (0, 0) if messages == Some(0) => "no device could connect".into(),
        (0, 0) => "no message was sent".into(),
        (0, _) => return Ok(()),
        (gave_up, _) => {
            let reason = counts.last_error.as_deref().unwrap_or_default();
            format!("{gave_up} of {devices} devices stopped: {reason}")
        }
    };
    Err(CommandError::Refused(reason))
}

/// State that all devices share.
struct Simulation<'a> {
    args: &'a SimulateArgs,
    telemetry: Telemetry,
    fleet: Fleet,
    report: Report,
    /// Becomes true when all devices must stop.
    stopped: watch::Receiver<bool>,
    connect_permits: Semaphore,
}

/// The reason why a connection ended.
enum ConnectionEnd {
    Connection(Failure),
    /// Standard output is closed.
    Output(std::io::Error),
}

impl From<Failure> for ConnectionEnd {
    fn from(failure: Failure) -> Self {
        Self::Connection(failure)
    }
}

impl From<std::io::Error> for ConnectionEnd {
    fn from(error: std::io::Error) -> Self {
        Self::Output(error)
    }
}

/// State of a simulated device and its connection.
struct Client<'a> {
    identity: &'a Identity,
    device: Device,
    interval: Interval,
    /// Whether the device was connected before.
    was_connected: bool,
    /// Failed attempts since telemetry was last acknowledged. A connection that breaks immediately counts as a failed
    /// attempt, so that the delay continues to grow.
    attempts: u32,
}

impl Simulation<'_> {
    /// Runs one device until it has finished.
    async fn run_device(&self, at: usize, identity: &Identity) -> Result<(), CommandError> {
        let args = self.args;
        let spread =
            args.interval.min(SPREAD_MAX).mul_f64(at as f64 / self.fleet.devices.len() as f64);
        let mut interval = interval_at(Instant::now() + spread, args.interval);
        // After a reconnect, do not send the missed messages all at once.
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let device = Device::new(args.protocol.name(), args.messages);
        let mut client = Client { identity, device, interval, was_connected: false, attempts: 0 };
        let id = &identity.account.device;
        loop {
            let started = Instant::now();
            let failure = match self.connect(&mut client).await {
                Ok(()) => break,
                Err(ConnectionEnd::Output(error)) => return Err(error.into()),
                Err(ConnectionEnd::Connection(failure)) => failure,
            };
            let (reason, last) = match failure {
                Failure::TokenExpires => continue,
                Failure::Final(reason) => (reason, true),
                Failure::Lost(reason) => {
                    (reason, !client.was_connected && client.attempts + 1 == FIRST_ATTEMPTS_MAX)
                }
            };
            if last {
                self.report.print(id, &Event::GaveUp { reason })?;
                break;
            }
            if client.was_connected && started.elapsed() >= RETRY_DELAY_MAX {
                client.attempts = 0;
            }
            let retry_in = retry_delay(client.attempts, rand::random());
            client.attempts += 1;
            self.report.print(id, &Event::Lost { reason, retry_in })?;
            tokio::select! {
                () = sleep(retry_in) => {}
                () = self.wait_for_stop() => break,
            }
        }
        self.report.add_unanswered(client.device.waiting());
        Ok(())
    }

    /// Waits until all devices must stop.
    async fn wait_for_stop(&self) {
        // The sender exists as long as `self`.
        let _ = self.stopped.clone().wait_for(|stopped| *stopped).await;
    }

    /// Opens and uses one connection. Returns `Ok` when the device has finished.
    async fn connect(&self, client: &mut Client<'_>) -> Result<(), ConnectionEnd> {
        let identity = client.identity;
        let trust = &self.fleet.trust;
        let https = &self.fleet.addresses.https;
        match self.args.protocol {
            Protocol::Mqtt | Protocol::MqttWs => {
                let open = async { Mqtt::open(self.stream().await?, identity).await };
                self.run_connection(open, client).await
            }
            Protocol::Amqp => {
                let address = &self.fleet.addresses.amqps.connect_to;
                let open = async { Amqp::open(self.stream().await?, address, identity).await };
                self.run_connection(open, client).await
            }
            Protocol::AmqpWs => {
                let address = &https.connect_to;
                let open = async { Amqp::open(self.stream().await?, address, identity).await };
                self.run_connection(open, client).await
            }
            Protocol::Https => {
                self.run_connection(Https::open(https, trust, identity), client).await
            }
        }
    }

    /// Opens the byte stream for MQTT or AMQP.
    async fn stream(&self) -> Result<Box<dyn Stream>, ClientError> {
        let addresses = &self.fleet.addresses;
        let trust = &self.fleet.trust;
        Ok(match self.args.protocol {
            Protocol::Mqtt => Box::new(tls::connect(&addresses.mqtts, trust, &[]).await?),
            Protocol::Amqp => Box::new(tls::connect(&addresses.amqps, trust, &[]).await?),
            Protocol::MqttWs => {
                Box::new(websocket::connect(&addresses.https, trust, "mqtt").await?)
            }
            Protocol::AmqpWs | Protocol::Https => {
                Box::new(websocket::connect(&addresses.https, trust, "AMQPWSB10").await?)
            }
        })
    }

    async fn run_connection<T: Transport>(
        &self,
        open: impl Future<Output = Result<T, Failure>>,
        client: &mut Client<'_>,
    ) -> Result<(), ConnectionEnd> {
        let opened = async {
            // The semaphore is never closed.
            let _permit = self.connect_permits.acquire().await;
            open.await
        };
        let mut transport = tokio::select! {
            opened = opened => opened?,
            () = self.wait_for_stop() => return Ok(()),
        };
        client.was_connected = true;
        self.report.print(&client.identity.account.device, &Event::Connected)?;
        let outcome = match self.run_until_finished(&mut transport, client).await {
            Ok(()) => self.drain(&mut transport, client).await,
            Err(ConnectionEnd::Connection(Failure::TokenExpires)) => {
                self.drain(&mut transport, client).await?;
                Err(Failure::TokenExpires.into())
            }
            broken => return broken,
        };
        transport.close().await;
        outcome
    }

    /// Runs the device on one connection until it has finished or all devices must stop.
    async fn run_until_finished<T: Transport>(
        &self,
        transport: &mut T,
        client: &mut Client<'_>,
    ) -> Result<(), ConnectionEnd> {
        for action in client.device.on_connect(T::HAS_TWIN) {
            transport.perform(action).await?;
        }
        let mut stopped = std::pin::pin!(self.wait_for_stop());
        while !self.is_finished(&client.device) {
            tokio::select! {
                () = &mut stopped => break,
                waited = transport.wait() => {
                    waited?;
                    self.take(transport, client).await?;
                }
                _ = client.interval.tick(), if client.device.due().is_some() => {
                    self.send(transport, client).await?;
                }
            }
        }
        Ok(())
    }

    /// Whether the device has finished. With `--duration` or `--messages 0` it continues to receive.
    fn is_finished(&self, device: &Device) -> bool {
        let listens = self.args.duration.is_some() || self.args.messages == Some(0);
        device.is_finished() && !listens
    }

    /// Waits for pending responses for a short time.
    async fn drain<T: Transport>(
        &self,
        transport: &mut T,
        client: &mut Client<'_>,
    ) -> Result<(), ConnectionEnd> {
        let latest = Instant::now() + DRAIN_TIME_MAX;
        while client.device.pending_count() > 0 {
            match timeout_at(latest, transport.wait()).await {
                Ok(waited) => waited?,
                Err(_) => break,
            }
            match self.take(transport, client).await {
                Err(ConnectionEnd::Connection(Failure::TokenExpires)) => break,
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn take<T: Transport>(
        &self,
        transport: &mut T,
        client: &mut Client<'_>,
    ) -> Result<(), ConnectionEnd> {
        let Some(hub_event) = transport.take().await? else { return Ok(()) };
        let (event, action) = client.device.handle(hub_event, Instant::now().into_std());
        if let Some(event) = event {
            if let Event::Stored { .. } = event {
                client.attempts = 0;
            }
            self.report.print(&client.identity.account.device, &event)?;
        }
        if let Some(action) = action {
            transport.perform(action).await?;
        }
        Ok(())
    }

    async fn send<T: Transport>(
        &self,
        transport: &mut T,
        client: &mut Client<'_>,
    ) -> Result<(), ConnectionEnd> {
        let Some(number) = client.device.due() else { return Ok(()) };
        let id = &client.identity.account.device;
        let body = self.telemetry.render(id, number, SystemTime::now(), rand::random());
        let action = client.device.send(body, Instant::now().into_std());
        Ok(transport.perform(action).await?)
    }
}

/// Returns the delay before the next retry. `random` is between 0 and 1 and spreads the retries of many devices.
fn retry_delay(attempts: u32, random: f64) -> Duration {
    let longest = BACKOFF.build().nth(attempts.min(16) as usize).unwrap_or(RETRY_DELAY_MAX);
    longest.mul_f64(0.5 + random / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_differ() {
        let seconds = |attempts, random| retry_delay(attempts, random).as_secs_f64();
        assert_eq!([seconds(0, 1.0), seconds(1, 1.0), seconds(2, 1.0)], [1.0, 2.0, 4.0]);
        assert_eq!([seconds(5, 1.0), seconds(u32::MAX, 1.0)], [30.0, 30.0]);
        assert_eq!([seconds(0, 0.0), seconds(9, 0.5)], [0.5, 22.5]);
    }

    #[test]
    fn the_command_fails_without_messages_or_if_a_device_stopped() {
        let counts =
            |connected, stored, gave_up| Counts { connected, stored, gave_up, ..Counts::default() };
        let check = |counts: Counts, messages, expected: &str| {
            let found = check_counts(&counts, 2, messages)
                .map_or_else(|e| e.to_string(), |()| String::new());
            assert_eq!(found, expected);
        };
        check(counts(2, 5, 0), None, "");
        check(counts(2, 0, 0), None, "no message was sent");
        check(counts(2, 0, 0), Some(0), "");
        check(counts(0, 0, 0), Some(0), "no device could connect");
        let gave_up = Counts { last_error: Some("no".into()), ..counts(1, 5, 1) };
        check(gave_up, None, "1 of 2 devices stopped: no");
    }
}
