//! Verifies the entries of a backup while they pass, shows the progress, and describes the result.

use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::bail;
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::escape;
use crate::node::backup::format::{BackupEntry, Decoder, Header, Missing};

/// Interval between two lines about the progress if there is no terminal, for the logs of scheduled backups.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// A failing disk can make millions of files unreadable.
const MISSING_LISTED_MAX: usize = 1000;

/// The content of a backup.
pub(super) struct Summary {
    location: String,
    header: Header,
    /// Size before compression.
    bytes: u64,
    missing: Vec<Missing>,
    started: Instant,
}

/// Reads a backup.
pub(super) struct Verifier<'a> {
    decoder: Decoder<Box<dyn Read + 'a>>,
    summary: Summary,
    bar: ProgressBar,
    last_line: Instant,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(
        content: Box<dyn Read + 'a>,
        location: String,
        activity: &'static str,
    ) -> anyhow::Result<Self> {
        let started = Instant::now();
        let mut decoder = Decoder::new(content)?;
        let Some(BackupEntry::Header(header)) = decoder.read()? else {
            bail!("the backup is damaged: it has no header");
        };
        let style = ProgressStyle::with_template("{msg} [{bar:30}] {bytes} {bytes_per_sec} {eta}")?;
        let bar = ProgressBar::new(header.bytes).with_style(style.progress_chars("=> "));
        let bar = bar.with_message(activity);
        let summary = Summary { location, header, bytes: 0, missing: Vec::new(), started };
        Ok(Self { decoder, summary, bar, last_line: started })
    }

    pub(super) fn header(&self) -> &Header {
        &self.summary.header
    }

    /// Returns the next entry, or `None` at the end of an intact backup.
    pub(super) fn read(&mut self) -> anyhow::Result<Option<BackupEntry>> {
        let Some(entry) = self.decoder.read()? else { return Ok(None) };
        let summary = &mut self.summary;
        match &entry {
            BackupEntry::Files { parts } => {
                summary.bytes += parts.iter().map(|part| part.content.len() as u64).sum::<u64>();
            }
            BackupEntry::Records { rows } | BackupEntry::Events { rows } => {
                let sizes = rows.iter().map(|(key, value)| (key.len() + value.len()) as u64);
                summary.bytes += sizes.sum::<u64>();
            }
            BackupEntry::Missing(missing) => {
                self.bar.suspend(|| eprintln!("warning: {}", escape(&describe(missing))));
                if summary.missing.len() < MISSING_LISTED_MAX {
                    summary.missing.push(missing.clone());
                }
            }
            BackupEntry::Header(_) | BackupEntry::End => {}
        }
        self.show_progress();
        Ok(Some(entry))
    }

    fn show_progress(&mut self) {
        let bytes = self.summary.bytes;
        // The header has only an estimate.
        let total = self.bar.length().unwrap_or_default().max(bytes);
        self.bar.set_length(total);
        self.bar.set_position(bytes);
        if self.bar.is_hidden() && self.last_line.elapsed() >= LINE_INTERVAL {
            self.last_line = Instant::now();
            eprintln!(
                "{}: {} of about {}",
                self.bar.message(),
                HumanBytes(bytes),
                HumanBytes(total)
            );
        }
    }

    pub(super) fn finish(self) -> Summary {
        self.summary
    }
}

fn describe(Missing { file, reason }: &Missing) -> String {
    format!("not in the backup: {file}: {reason}")
}

/// The host name, the time of the backup, and the numbers of devices and events.
pub(super) fn describe_hub(header: &Header) -> String {
    format!(
        "hub {} at {}: {}, {}",
        header.hostname,
        UnixMs(header.created).iso8601(),
        count(header.devices, "device"),
        count(header.events, "event"),
    )
}

fn count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(number), if number == 1 { "" } else { "s" })
}

impl Summary {
    /// Whether the backup has all files, events and messages.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// `verb` says what the command did with the backup.
    pub(super) fn render(&self, verb: &str, json: bool) -> String {
        if json {
            return format!("{:#}", self.to_json());
        }
        format!(
            "{verb} {} in {:.1} s\n\
             {}, {}, {}, {} uncompressed{}",
            escape(&self.location),
            self.started.elapsed().as_secs_f64(),
            escape(&describe_hub(&self.header)),
            count(self.header.large_blobs, "large file"),
            count(self.header.partitions.into(), "partition"),
            HumanBytes(self.bytes),
            if self.is_complete() { "" } else { "; some data is missing" },
        )
    }

    fn to_json(&self) -> Value {
        let missing = self
            .missing
            .iter()
            .map(|Missing { file, reason }| json!({ "file": file, "reason": reason }));
        json!({
            "location": self.location,
            "hostname": self.header.hostname,
            "version": self.header.version,
            "created": UnixMs(self.header.created).iso8601(),
            "partitions": self.header.partitions,
            "devices": self.header.devices,
            "events": self.header.events,
            "files": self.header.large_blobs,
            "bytes": self.bytes,
            "seconds": self.started.elapsed().as_millis() as f64 / 1000.0,
            "missing": missing.collect::<Vec<_>>(),
        })
    }
}
