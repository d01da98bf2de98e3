//! Tests with the data of released versions, and the step of `tests/released/save` that removes private keys from it.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig};
use ironhub_cluster::storage::{Area, StateStore, StateTx, StorageError};
use ironhub_cluster::{ApplyContext, ApplyError, StateMachine};
use ironhub_domain::clock_history::{ClockHistory, MachineClock};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, GroupId, IdentityId, PartitionId};
use ironhub_domain::partition::Command;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

use super::backup::format::{BackupEntry, Decoder};
use super::backup::restore::Restore;
use super::members::identity::NodeFile;
use super::process::storage;
use crate::partition::{Partition, PartitionMachine, Watermarks, records};

/// The hub of `tests/sdk/operation/save_release.py` has this many.
const PARTITIONS: u32 = 2;

fn list_releases() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.join("data.tar.gz").exists())
        .collect()
}

fn run_shell(folder: &Path, script: &str, argument: &Path) {
    let status = std::process::Command::new("sh")
        .args(["-ec", script])
        .arg(argument)
        .current_dir(folder)
        .status();
    assert!(status.unwrap().success(), "{script}");
}

/// Returns when the node has applied its log.
async fn start<M: StateMachine>(
    dir: &Path,
    machines: Vec<(GroupId, M)>,
) -> (Node<M>, Arc<dyn StateStore>) {
    let file = NodeFile::load(dir).unwrap();
    let mut config = NodeConfig::single(file.node_id);
    config.engine.hub = file.hub().unwrap();
    config.engine.commands_version.raise(file.version.0);
    let (log, store) = storage::open(dir).unwrap();
    let node = Node::start(config, log, store.clone(), machines, NoPeers).unwrap();
    for id in PartitionId::all(PARTITIONS) {
        let partition = node.partition(id.group());
        partition
            .leadership()
            .wait_for(|leadership| leadership.leading || leadership.failed)
            .await
            .unwrap();
        assert!(partition.is_leading(), "{:?}", partition.status().failure);
    }
    (node, store)
}

async fn read_rows(dir: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (node, store) =
        start(dir, PartitionMachine::create_all(PARTITIONS, &Watermarks::default())).await;
    node.stop();
    let mut rows = Vec::new();
    for area in [Area::Records, Area::Events] {
        for id in PartitionId::all(PARTITIONS) {
            // The kind 0 has the state of the engine.
            let from = [&id.group().0.to_be_bytes()[..], &[1]].concat();
            let scanned =
                store.scan(area, &from, &id.next().group().0.to_be_bytes(), &mut |key, value| {
                    rows.push((key.to_vec(), value.to_vec()));
                    ControlFlow::Continue(())
                });
            scanned.unwrap();
        }
    }
    rows
}

/// Otherwise replicas of two versions would differ.
#[tokio::test]
async fn the_log_of_each_release_gives_the_bytes_that_the_release_has_stored() {
    for release in list_releases() {
        let folder = std::env::temp_dir().join(format!("ironhub-released-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        run_shell(&folder, r#"tar -xf "$0/data.tar.gz""#, &release);
        let stored = read_rows(&folder.join("stopped")).await;
        let replayed = read_rows(&folder.join("only-log")).await;
        fs::remove_dir_all(folder).unwrap();
        assert!(stored.len() > 100);
        assert_eq!(stored.iter().zip(&replayed).find(|(old, new)| old != new), None, "{release:?}");
        assert_eq!(stored.len(), replayed.len(), "{release:?}");
    }
}

/// An acceptance test cannot receive this message, because it has expired by now.
#[tokio::test]
async fn a_backup_of_format_2_keeps_the_expiry_of_messages_and_the_size_of_groups() {
    let file = include_bytes!("../../../tests/released/format-2/hub.backup");
    let mut backup = Decoder::new(lz4_flex::frame::FrameDecoder::new(&file[..])).unwrap();
    let Some(BackupEntry::Header(header)) = backup.read().unwrap() else { panic!("no header") };
    let dir = std::env::temp_dir().join(format!("ironhub-format-2-{}", std::process::id()));
    let mut restore = Restore::begin(&dir, &header, false).unwrap();
    while let Some(entry) = backup.read().unwrap() {
        restore.apply(entry).unwrap();
    }
    restore.finish(UnixMs(header.created + 1000)).await.unwrap();
    let (_log, store) = storage::open(&dir).unwrap();
    let count = |id| records::count_documents(&*store, id, DocumentKind::Registration, "line");
    assert_eq!(PartitionId::devices(PARTITIONS).map(|id| count(id).unwrap()).sum::<u64>(), 1);
    let sensor = IdentityId::device(DeviceId::new("sensor").unwrap());
    let entries = PartitionId::devices(PARTITIONS)
        .flat_map(|id| records::c2d_queue(&*store, id, &sensor).unwrap().entries);
    let [entry] = &Vec::from_iter(entries)[..] else { panic!("not one message") };
    let left = entry.expires.0 - header.created;
    for (stopped, running, is_held, is_deleted) in
        [(left - 20_000, 0, false, false), (left + 20_000, 0, true, false), (0, left, true, true)]
    {
        let mut history = ClockHistory::from_json(header.clock.parse().unwrap()).unwrap();
        let time = UnixMs(header.created + stopped);
        history.start(MachineClock { time, is_synchronized: true, uptime_without_battery: None });
        history.advance(running);
        let found = (history.may_have_expired(entry), entry.has_expired(history.now()));
        assert_eq!(found, (is_held, is_deleted), "stopped {stopped}, running {running}");
    }
    fs::remove_dir_all(dir).unwrap();
}

/// Each field and variant, with the name of its type.
fn list_fields(formats: &str) -> BTreeSet<(&str, &str)> {
    let types =
        formats.split("\n\n").map(str::lines).filter_map(|mut lines| Some((lines.next()?, lines)));
    types
        .flat_map(|(name, lines)| {
            lines.filter(|line| line.ends_with(';')).map(move |line| (name, line))
        })
        .collect()
}

#[test]
fn no_field_of_a_release_has_changed() {
    let current = list_fields(include_str!("../partition/tests/stored-formats.txt"));
    for release in list_releases() {
        let formats = fs::read_to_string(release.join("stored-formats.txt")).unwrap();
        let released = list_fields(&formats);
        assert!(released.len() > 500);
        assert_eq!(&released - &current, BTreeSet::new(), "{release:?}");
    }
}

/// Collects the commands of a log instead of applying them.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<(GroupId, Bytes)>>>);

impl StateMachine for Recorder {
    type Outcome = ();
    const COMMANDS_VERSION: u16 = PartitionMachine::COMMANDS_VERSION;

    fn apply(
        &mut self,
        context: ApplyContext,
        commands: &[Bytes],
        _: &mut StateTx<'_>,
    ) -> Result<Vec<()>, ApplyError> {
        self.0.lock().extend(commands.iter().map(|command| (context.group, command.clone())));
        Ok(vec![(); commands.len()])
    }

    fn reload(&mut self, _: GroupId, _: &dyn StateStore) -> Result<(), StorageError> {
        Ok(())
    }
}

/// The log and the state contain the keys of the hub, so a new node writes both again without these commands.
#[tokio::test]
#[ignore = "tests/released/save runs it"]
async fn remove_private_keys() {
    let folder = PathBuf::from(std::env::var_os("IRONHUB_RELEASE_DIR").unwrap());
    run_shell(&folder, "mkdir stopped; cp -r data/node.json data/blobs stopped", &folder);
    let recorder = Recorder::default();
    let recorders = PartitionId::all(PARTITIONS).map(|id| (id.group(), recorder.clone()));
    start(&folder.join("data"), recorders.collect()).await.0.stop();
    let commands = recorder.0.lock().clone();
    let is_first = |(_, command): &(GroupId, Bytes)| {
        matches!(ironhub_api::commands::decode(command), Ok(Command::PutHub(_)))
    };
    assert!(commands.iter().any(is_first), "the hub has shortened its log");
    let (node, store) = start(
        &folder.join("stopped"),
        PartitionMachine::create_all(PARTITIONS, &Watermarks::default()),
    )
    .await;
    for (group, command) in commands {
        if let Ok(Command::PutDocument {
            kind: DocumentKind::SharedFile | DocumentKind::DeviceAuthority,
            ..
        }) = ironhub_api::commands::decode(&command)
        {
            continue;
        }
        assert!(!String::from_utf8_lossy(&command).contains("PRIVATE KEY"));
        // A refusal is an outcome, too.
        let _ = Partition::new(node.partition(group)).commit(command).await;
    }
    run_shell(&folder, "cp -r stopped only-log", &folder);
    node.stop();
    store.flush().unwrap();
}
