//! Answers Fetch. It has no sessions (KIP-227), so each request names all its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::kafka::LogPartition;
use ironhub_traces::Destination;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::reader::PartitionReader;
use super::records::BatchEncoder;
use super::topics::{Topic, find_partition};
use super::{Session, metrics};
use crate::net::admission::{Held, Login};

/// The size of a response above which the hub reads no further events, even if the client allows more.
const RESPONSE_BYTES: usize = 1024 * 1024;
/// A response uses at most the free memory of its policy divided by this number, but at least `RESPONSE_BYTES_MIN`. Many readers
/// of a backlog then get small responses instead of losing their connections.
const ROOM_PART: usize = 64;
const RESPONSE_BYTES_MIN: usize = 16 * 1024;
/// The stored size of the events in one read.
const READ_BYTES: usize = 64 * 1024;
/// The same for a read from the leader, and for all of these reads of a connection.
const LEADER_READ_BYTES: usize = 128 * 1024;
const ALL_LEADER_READS_BYTES: usize = 2 * 1024 * 1024;
/// More than the size of most records.
const RECORD_BYTES: usize = 1024;
/// The approximate memory of a reader.
const READER_BYTES: usize = 2048;
/// The longest wait for events.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Time for the answer of a leader, also if the client does not want to wait. After it, the other partitions continue.
const LEADER_TIME: Duration = Duration::from_secs(2);
/// The shortest interval between two responses with few events. Each costs as much as dozens of events.
const SMALL_RESPONSE_INTERVAL: Duration = Duration::from_millis(25);
/// Time for which a reader stays. Clients leave a partition out while they have unprocessed records of it.
const UNUSED_TIME: Duration = Duration::from_secs(10);

/// The state of a connection between its fetches.
pub(super) struct Fetcher {
    partitions: BTreeMap<LogPartition, Box<PartitionFetch>>,
    /// The number of partitions of the hub that the client can know.
    partition_count: u32,
    /// The time before which the next fetch does not look for events.
    next_read: Instant,
    /// The time of the last response that reached the end of the logs.
    caught_up: Instant,
}

struct PartitionFetch {
    key: LogPartition,
    reader: PartitionReader,
    last_requested: Instant,
    /// Partitions take turns, so that one with a backlog does not starve the others.
    last_served: Option<Instant>,
    /// The limit of the client for `records`.
    bytes_max: usize,
    records: Vec<u8>,
    /// The next event does not fit.
    is_full: bool,
    _memory: Held,
}

/// The records of one response.
struct Collector {
    encoder: BatchEncoder,
    /// The limit of the client.
    bytes_max: usize,
    /// The limit of the hub. It only falls.
    response_bytes: usize,
    login: Login,
    leader_read_bytes: usize,
    memory: Held,
    /// Includes events that did not fit, so that small limits cannot cause much work.
    read_bytes: usize,
    events: usize,
}

impl Fetcher {
    pub(super) fn new(partition_count: u32) -> Self {
        Self {
            partitions: BTreeMap::new(),
            partition_count,
            next_read: Instant::now(),
            caught_up: Instant::now(),
        }
    }

    pub(super) async fn fetch(
        &mut self,
        session: &Session<'_>,
        request: FetchRequest,
    ) -> FetchResponse {
        if request.session_epoch > 0 {
            return FetchResponse::default()
                .with_error_code(ResponseError::FetchSessionIdNotFound.code());
        }
        let now = Instant::now();
        let count = session.context.events.partition_count();
        let has_grown = std::mem::replace(&mut self.partition_count, count) != count;
        let (mut wanted, mut keys) = (BTreeMap::new(), Vec::new());
        for requested in &request.topics {
            // This error makes clients request the metadata. They would otherwise find new partitions only after minutes.
            let topic = if has_grown {
                Err(ResponseError::NotLeaderOrFollower)
            } else {
                session.find_topic(&requested.topic)
            };
            keys.extend(requested.partitions.iter().map(|partition| {
                let fetch = self.open(session, &topic, partition, now)?;
                Ok(wanted.entry(fetch.key).or_insert(fetch).key)
            }));
        }
        self.partitions.retain(|_, unused| now < unused.last_requested + UNUSED_TIME);
        let wait = Duration::from_millis(if keys.iter().all(Result::is_ok) {
            size(request.max_wait_ms) as u64
        } else {
            0
        });
        let mut partitions = Vec::from_iter(wanted.values_mut().map(|fetch| &mut **fetch));
        self.collect(session, &request, &mut partitions, now + wait.min(WAIT_MAX)).await;
        let mut keys = keys.into_iter();
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(&mut keys).map(|(requested, key)| {
                let data = key.and_then(|key| {
                    wanted.get_mut(&key).ok_or(ResponseError::UnknownServerError)?.take_data()
                });
                let data = data.unwrap_or_else(|error| {
                    PartitionData::default().with_error_code(error.code()).with_high_watermark(-1)
                });
                data.with_partition_index(requested.partition)
            });
            FetchableTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        });
        let response = FetchResponse::default().with_responses(topics.collect());
        // The offset may be valid by the time of the next request.
        wanted.retain(|_, fetch| !fetch.is_out_of_range());
        self.partitions.append(&mut wanted);
        response
    }

    /// Takes out the reader of a partition, or creates one if the client has another position.
    fn open(
        &mut self,
        session: &Session<'_>,
        topic: &Topic,
        requested: &FetchPartition,
        now: Instant,
    ) -> Result<Box<PartitionFetch>, ResponseError> {
        let key = find_partition(topic, requested.partition)?;
        let next =
            u64::try_from(requested.fetch_offset).map_err(|_| ResponseError::OffsetOutOfRange)?;
        let bytes_max = size(requested.partition_max_bytes);
        if let Some(mut known) =
            self.partitions.remove(&key).filter(|known| known.reader.next() == next)
        {
            (known.last_requested, known.bytes_max, known.is_full) = (now, bytes_max, false);
            return Ok(known);
        }
        let reader = PartitionReader::new(
            topic.clone()?,
            PartitionId::Device(key.partition),
            next,
            session.peer.login.clone(),
        );
        Ok(Box::new(PartitionFetch {
            key,
            reader: reader.ok_or(ResponseError::UnknownTopicOrPartition)?,
            last_requested: now,
            last_served: None,
            bytes_max,
            records: Vec::new(),
            is_full: false,
            _memory: session.peer.login.hold(READER_BYTES),
        }))
    }

    /// Fills the records of the partitions, until they have the bytes that the client waits for.
    async fn collect(
        &mut self,
        session: &Session<'_>,
        request: &FetchRequest,
        partitions: &mut [&mut PartitionFetch],
        deadline: Instant,
    ) {
        partitions.sort_by_key(|fetch| fetch.last_served);
        let new = partitions.iter_mut().take_while(|fetch| fetch.last_served.is_none());
        let starts = new.map(|fetch| {
            fetch.last_served = Some(fetch.last_requested);
            fetch.reader.start()
        });
        // Those without an answer keep waiting for it, and report an error meanwhile.
        let _ = timeout(LEADER_TIME, join_all(starts)).await;
        let start = Instant::now();
        if start < self.next_read.min(deadline) {
            sleep_until(self.next_read.min(deadline)).await;
        }
        let mut collector = Collector {
            encoder: BatchEncoder::new(session.context.router.live_settings().load().kafka_headers),
            bytes_max: size(request.max_bytes),
            response_bytes: RESPONSE_BYTES,
            login: session.peer.login.clone(),
            leader_read_bytes: LEADER_READ_BYTES
                .min(ALL_LEADER_READS_BYTES / partitions.len().max(1)),
            memory: session.peer.login.hold(0),
            read_bytes: 0,
            events: 0,
        };
        loop {
            for fetch in partitions.iter_mut() {
                collector.fill(fetch).await;
            }
            let is_enough =
                collector.is_full() || collector.memory.bytes() >= size(request.min_bytes).max(1);
            let is_coming =
                collector.events == 0 && partitions.iter().any(|fetch| fetch.has_backlog());
            let deadline = if is_coming { deadline.max(start + LEADER_TIME) } else { deadline };
            if is_enough
                || deadline <= Instant::now()
                || partitions.iter().any(|fetch| fetch.is_full || fetch.is_out_of_range())
            {
                break;
            }
            let mut waits =
                FuturesUnordered::from_iter(partitions.iter_mut().map(|fetch| fetch.reader.wait()));
            match timeout_at(deadline, waits.next()).await {
                Ok(Some(())) => tokio::task::consume_budget().await,
                Ok(None) => break sleep_until(deadline).await,
                Err(_) => break,
            }
        }
        if collector.events > 0
            && !collector.is_full()
            && !partitions.iter().any(|fetch| fetch.has_backlog())
        {
            // Rare events share no response, so a pause would only add a timer to each.
            let now = Instant::now();
            if now < std::mem::replace(&mut self.caught_up, now) + 2 * SMALL_RESPONSE_INTERVAL {
                self.next_read = now + SMALL_RESPONSE_INTERVAL;
            }
        }
        metrics::count_events(collector.events);
    }
}

impl PartitionFetch {
    fn is_out_of_range(&self) -> bool {
        self.reader.status().err() == Some(ResponseError::OffsetOutOfRange)
    }

    fn has_backlog(&self) -> bool {
        self.reader.is_behind() && self.reader.status().is_ok()
    }

    fn take_data(&mut self) -> Result<PartitionData, ResponseError> {
        let records = std::mem::take(&mut self.records);
        let log = match (self.reader.status(), self.reader.log()) {
            // The next fetch reports the error.
            (Err(_), Some(log)) if !records.is_empty() => log,
            (status, _) => status?,
        };
        // After a restore, the client can be ahead of the log.
        let end = log.next_sequence.max(self.reader.next()) as i64;
        Ok(PartitionData::default()
            .with_log_start_offset(log.first_sequence as i64)
            .with_high_watermark(end)
            .with_last_stable_offset(end)
            .with_records(Some(records.into())))
    }
}

impl Collector {
    fn is_full(&self) -> bool {
        self.read_bytes >= self.response_bytes.min(self.bytes_max).max(1)
    }

    /// Adds the events of a partition that this node has now.
    async fn fill(&mut self, fetch: &mut PartitionFetch) {
        while !self.is_full() && !fetch.is_full {
            // Rare events must not cost a lock.
            if fetch.reader.log().is_some_and(|log| log.count_from(fetch.reader.next()) > 1) {
                let share = (self.login.memory_room() / ROOM_PART).max(RESPONSE_BYTES_MIN);
                self.response_bytes = self.response_bytes.min(share.max(self.read_bytes + 1));
            }
            let left = self.response_bytes.saturating_sub(self.read_bytes);
            let before = fetch.records.len();
            let room = fetch
                .bytes_max
                .saturating_sub(before)
                .min(self.bytes_max.saturating_sub(self.memory.bytes()));
            // A small event is about four times as large with its headers.
            let events = fetch
                .reader
                .read(
                    READ_BYTES.min(room / 4).min(self.response_bytes / 2),
                    self.leader_read_bytes.min(fetch.bytes_max / 4).min(self.response_bytes / 2),
                )
                .await;
            if events.is_empty() {
                return;
            }
            if before == 0 {
                // A buffer that grows would copy a backlog several times.
                let waiting =
                    fetch.reader.log().map_or(0, |log| log.count_from(fetch.reader.next()))
                        as usize;
                fetch.records.reserve(room.min(left).min(waiting * RECORD_BYTES) + RECORD_BYTES);
            }
            let (sent, rest) = events.split_at(self.encoder.append(
                &mut fetch.records,
                &events,
                room,
                self.events == 0,
            ));
            let added = fetch.records.len() - before;
            self.memory.add(added);
            self.events += sent.len();
            fetch.is_full = !rest.is_empty();
            if let Some(last) = sent.last() {
                fetch.reader.advance(last);
                fetch.last_served = Some(Instant::now());
                // A fetch does not name its group.
                drop(ironhub_traces::deliver(
                    PartitionId::Device(fetch.key.partition),
                    Destination::ConsumerGroup("kafka"),
                    sent,
                ));
            }
            let turn = self.read_bytes / READ_BYTES;
            self.read_bytes +=
                added + rest.iter().map(|event| event.message.counted_size()).sum::<usize>();
            if self.read_bytes / READ_BYTES > turn {
                yield_now().await;
            }
        }
    }
}

fn size(number: i32) -> usize {
    number.max(0) as usize
}
