//! Real clients judge the responses (`tests/sdk`). These tests cover all versions, bad input, and faulty replicas.

use std::future::ready;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BufMut;
use futures_util::future::BoxFuture;
use ironhub_domain::HubError;
use ironhub_domain::event::{
    AuthMethod, AuthScope, AuthType, D2cMessage, Event, Origin, StartPosition,
};
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, MetadataRequest};
use tokio::io::{join, sink};
use tokio::sync::watch;
use tokio::time::timeout;

use super::codec::{Request, VERSIONS};
use super::connection::CloseCause;
use super::fetch::Fetcher;
use super::login::Access;
use super::reader::PartitionReader;
use super::{KafkaContext, Session, serve};
use crate::clock;
use crate::hub::test_hub::{HOST, TestHub};
use crate::leader::event_source::{EventSource, LeaderRead};
use crate::net::Peer;

/// The events of the leader.
const COMMITTED: Range<u64> = 2..10;

/// One partition, whose replica can differ from its leader.
struct Log {
    counters: watch::Sender<EventLog>,
    stored: Range<u64>,
    has_leader: bool,
    /// The leader applies its last event only after its first answer.
    has_answered: AtomicBool,
}

fn counters(events: Range<u64>) -> EventLog {
    EventLog { first_sequence: events.start, next_sequence: events.end, ..EventLog::default() }
}

fn events(stored: Range<u64>, from: u64) -> Vec<Event> {
    let origin = Origin {
        device: DeviceId::new("d").expect("an id"),
        module: None,
        generation: "1".into(),
        auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey },
        model_id: None,
        source: Default::default(),
    };
    let first = Event {
        sequence: 0,
        offset: 0,
        enqueued: UnixMs(1),
        origin,
        message: D2cMessage::default(),
    };
    (from.max(stored.start)..stored.end)
        .map(|sequence| Event { sequence, ..first.clone() })
        .collect()
}

impl EventSource for Log {
    fn partition_count(&self) -> u32 {
        1
    }

    fn entity_name(&self) -> &str {
        "log"
    }

    fn created_at(&self) -> UnixMs {
        UnixMs(0)
    }

    fn has_consumer_group(&self, _: &str) -> bool {
        false
    }

    fn watch(&self, _: PartitionId) -> Option<watch::Receiver<EventLog>> {
        Some(self.counters.subscribe())
    }

    fn bounds(&self, partition: PartitionId) -> BoxFuture<'static, Result<EventLog, HubError>> {
        let end = COMMITTED.end - u64::from(!self.has_answered.swap(true, Ordering::Relaxed));
        Box::pin(ready(
            self.has_leader
                .then_some(counters(COMMITTED.start..end))
                .ok_or(HubError::NoLeader { partition }),
        ))
    }

    fn resolve(
        &self,
        _: PartitionId,
        _: StartPosition,
    ) -> BoxFuture<'static, Result<u64, HubError>> {
        Box::pin(ready(Ok(COMMITTED.start)))
    }

    fn read_from_leader(&self, _: PartitionId, from: u64, _: usize) -> Option<LeaderRead> {
        Some(Box::pin(ready(Ok((events(COMMITTED, from), counters(COMMITTED))))))
    }

    fn read(&self, _: PartitionId, from: u64, _: usize) -> Result<Vec<Event>, HubError> {
        Ok(events(self.stored.clone(), from))
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_decides_that_an_offset_is_out_of_range() {
    let out_of_range = Some(ResponseError::OffsetOutOfRange);
    // The replica is complete, lags, is new, or is being deleted.
    for (claimed, stored) in
        [(2..10, 2..10), (2..4, 2..4), (0..0, 0..0), (2..10, 8..10), (2..10, 0..0)]
    {
        for (has_leader, from, expected, error) in [
            (true, 2, 2..10, None),
            (true, 6, 6..10, None),
            (true, 10, 0..0, None),
            (true, 1, 0..0, out_of_range),
            (true, 11, 0..0, out_of_range),
            (false, 11, 0..0, Some(ResponseError::NotLeaderOrFollower)),
        ] {
            let log = Log {
                counters: watch::Sender::new(counters(claimed.clone())),
                stored: stored.clone(),
                has_leader,
                has_answered: false.into(),
            };
            let mut reader = PartitionReader::new(
                Arc::new(log),
                PartitionId::Device(0),
                from,
                Default::default(),
            )
            .unwrap();
            let mut read = Vec::new();
            for _ in 0..5 {
                reader.wait().await;
                for event in reader.read(1000, 1000).await {
                    reader.advance(&event);
                    read.push(event.sequence);
                }
                assert_eq!(reader.status().err(), error, "{from} with {stored:?}");
            }
            assert_eq!(read, Vec::from_iter(expected), "{from} with {stored:?}");
        }
    }
}

/// Encodes a request. A field is `[FIRST_VERSION-LAST_VERSION/]TYPE VALUE`. The types are `b`, `h`, `i` and `l` for numbers of 1 to 8
/// bytes, `s` for a string, and `y` for bytes.
fn encode(key: ApiKey, version: i16, fields: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for field in format!("h{} h{version} i7 sclient {fields}", key as i16).split_whitespace() {
        let (versions, field) = field
            .split_once('/')
            .filter(|_| field.starts_with(char::is_numeric))
            .unwrap_or(("0-", field));
        let (first, last) = versions.split_once('-').expect("a range");
        if !(first.parse().expect("a version")..=last.parse().unwrap_or(i16::MAX))
            .contains(&version)
        {
            continue;
        }
        match field.split_at(1) {
            (kind @ ("s" | "y"), text) => {
                out.put_uint(text.len() as u64, if kind == "s" { 2 } else { 4 });
                out.put_slice(text.as_bytes());
            }
            (kind, number) => out.put_int(
                number.parse().expect("a number"),
                1 << "bhil".find(kind).expect("a type"),
            ),
        }
    }
    out
}

/// A valid request for each version that can follow the login.
fn list_requests() -> Vec<Vec<u8>> {
    let mut requests = Vec::new();
    for (key, versions) in VERSIONS {
        let fields = match key {
            ApiKey::Produce => "h-1 h1 i0 i1 slog i1 i0 yrecords",
            ApiKey::Fetch => {
                "i-1 i0 i1 i999 b0 7-/i0 7-/i-1 i1 slog i1 i0 9-/i-1 l2 5-/l0 i999 7-/i0 11-/s"
            }
            ApiKey::ListOffsets => "i-1 2-/b0 i1 slog i1 i0 4-/i-1 l1",
            ApiKey::Metadata => "i2 slog sother 4-/b1 8-/h0",
            ApiKey::OffsetCommit => "sold i-1 s 7-/h-1 2-4/l0 i1 slog i1 i0 l5 6-/i3 snote",
            ApiKey::OffsetFetch | ApiKey::OffsetDelete => "sold i1 slog i1 i0",
            ApiKey::FindCoordinator => "sg 1-/b1",
            ApiKey::JoinGroup => "0-0/s 1-/sg i6000 1-/i0 s 5-/sstatic sconsumer i1 srange ytopics",
            ApiKey::Heartbeat => "sg i1 sm 3-/sstatic",
            ApiKey::LeaveGroup => "sg 3-/i1 sm 3-/sstatic",
            ApiKey::SyncGroup => "sg i1 sm 3-/h-1 i1 sm i23 h0 i1 slog i1 i0 i-1",
            ApiKey::DescribeGroups => "i2 sg sother 3-/b1",
            ApiKey::ListGroups => "3-/b0 4-/b1 5-/b1 3-/b0",
            ApiKey::CreateTopics => "i1 snew i1 h1 i0 i1 scleanup.policy scompact i0 b0",
            ApiKey::InitProducerId => "stransaction i0",
            ApiKey::DescribeConfigs => "i1 b2 slog i-1 b0 3-/b0",
            ApiKey::AlterConfigs => "i1 b2 slog i1 scleanup.policy scompact b0",
            ApiKey::IncrementalAlterConfigs => "i1 b2 slog i1 scleanup.policy b0 scompact b0",
            ApiKey::DeleteGroups => "i2 sg sother",
            ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => continue,
            _ => "",
        };
        requests.extend(versions.clone().map(|version| encode(*key, version, fields)));
    }
    requests
}

struct Frontend {
    context: Arc<KafkaContext>,
    peer: Peer,
    credentials: String,
    _hub: TestHub,
    _drain: watch::Sender<bool>,
}

impl Frontend {
    async fn start() -> Self {
        let hub = TestHub::new().await;
        let router = hub.frontend_router();
        let key = router.policies().get("service").expect("a default policy").keys.primary.clone();
        let events = Arc::new(Log {
            counters: watch::Sender::new(counters(COMMITTED)),
            stored: COMMITTED,
            has_leader: true,
            has_answered: true.into(),
        });
        let (drain, draining) = watch::channel(false);
        Self {
            context: Arc::new(KafkaContext { router, events, port: 9093, draining }),
            peer: SocketAddr::from(([127, 0, 0, 1], 1)).into(),
            credentials: format!(
                "\0$ConnectionString\0SharedAccessKeyName=service;SharedAccessKey={key};EntityPath=log"
            ),
            _hub: hub,
            _drain: drain,
        }
    }

    async fn answer(&self, frame: &[u8]) -> Result<(), CloseCause> {
        let request = Request::parse(frame.to_vec().into())?;
        let access = Access::verify(self.credentials.as_bytes(), &self.context, clock::now())?;
        let session = Session { context: &self.context, peer: &self.peer, access, host: HOST };
        session.answer(&request, &mut Fetcher::new(1)).await.map(drop)
    }
}

#[test]
fn fuzz_kafka_requests() {
    let system = actix_rt::System::new();
    let frontend = system.block_on(Frontend::start());
    let requests = list_requests();
    for request in &requests {
        system
            .block_on(frontend.answer(request))
            .unwrap_or_else(|error| panic!("{request:?}: {error}"));
    }
    fuzzer::fuzz(&requests, 20_000, |input| {
        // Fetches and joins may wait for as long as the input says.
        let result = system
            .block_on(async { timeout(Duration::from_millis(5), frontend.answer(input)).await });
        assert!(!matches!(result, Ok(Err(CloseCause::Encoding(_)))), "{result:?}");
    });
}

#[test]
fn fuzz_kafka_logins() {
    let system = actix_rt::System::new();
    let frontend = system.block_on(Frontend::start());
    let logins = [
        frontend.credentials.clone().into_bytes(),
        encode(ApiKey::SaslAuthenticate, 1, &format!("y{}", frontend.credentials)),
    ];
    let streams = Vec::from_iter(logins.into_iter().zip(0..).map(|(login, version)| {
        let frames = [
            encode(ApiKey::ApiVersions, 9, ""),
            encode(ApiKey::SaslHandshake, version, "sPLAIN"),
            login,
            encode(ApiKey::Metadata, 1, "i-1"),
        ];
        frames.map(|frame| [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).concat()
    }));
    fuzzer::fuzz(&streams, 10_000, |input| {
        system.block_on(serve(
            join(input, sink()),
            frontend.peer.clone(),
            None,
            frontend.context.clone(),
        ));
    });
}

#[test]
fn the_number_of_fields_is_limited_but_not_their_size() {
    for (count, name_bytes, is_valid) in
        [(30, 30_000, true), (50_000, 0, true), (500_000, 0, false)]
    {
        let mut frame = encode(ApiKey::Metadata, 1, &format!("i{count}"));
        frame.extend(
            [&(name_bytes as u16).to_be_bytes()[..], &vec![b'a'; name_bytes]]
                .concat()
                .repeat(count),
        );
        assert_eq!(
            Request::parse(frame.into()).unwrap().decode::<MetadataRequest>().is_ok(),
            is_valid,
            "{count}"
        );
    }
}
