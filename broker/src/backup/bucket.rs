//! Backups in a bucket of S3 or a container of Azure Blob Storage.

use std::io::{self, Read, Write};
use std::path::PathBuf;

use anyhow::Context;
use object_store::ObjectStoreExt;
use object_store::buffered::{BufReader, BufWriter};
use object_store::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;

use super::location::{Folder, Location, NewFile};
use crate::blob::Bucket;
use crate::client::backups::HubDisk;
use crate::outbound::{Networks, Outbound};

/// Bytes per request of an upload. S3 permits 10,000 parts, so a backup there can have 312 GiB.
const PART_BYTES: usize = 32 << 20;
/// Bytes per request of a download. The outbound client refuses much larger responses.
const RANGE_BYTES: usize = 4 << 20;
/// Without other credentials, the library asks the metadata service of EC2 for this path.
const METADATA_SERVICE: &str = "/latest/api/token";
const FORBIDDEN_HINT: &str = "; the credentials must permit to read, write, list and delete in the whole bucket or container";

struct BucketFolder {
    bucket: Bucket,
    prefix: Path,
    /// The URL of the folder, without its token.
    url: String,
    runtime: Handle,
}

/// A URL names a file if the last part of its path in the bucket contains a dot.
pub(super) fn parse(
    url: &str,
    ca_file: Option<PathBuf>,
    runtime: &Handle,
) -> anyhow::Result<Location> {
    let outbound = Outbound::new(Networks::default(), ca_file).context("--outbound-ca-file")?;
    let (bucket, path) = Bucket::open(url, &outbound)?;
    let name = path.rsplit('/').next().filter(|name| name.contains('.')).unwrap_or_default();
    let prefix = Path::from_url_path(&path[..path.len() - name.len()])?;
    let address = url.split('?').next().unwrap_or_default();
    let url = address[..address.len() - name.len()].trim_end_matches('/').to_owned();
    let folder = BucketFolder { bucket, prefix, url, runtime: runtime.clone() };
    Ok(Location { folder: Box::new(folder), name: (!name.is_empty()).then(|| name.to_owned()) })
}

impl BucketFolder {
    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }
}

impl Folder for BucketFolder {
    fn describe(&self, name: &str) -> String {
        format!("{}/{name}", self.url)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let listed =
            self.runtime.block_on(self.bucket.objects.list_with_delimiter(Some(&self.prefix)));
        let objects = listed.map_err(explain)?.objects;
        Ok(objects
            .iter()
            .filter_map(|object| object.location.filename().map(str::to_owned))
            .collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read>> {
        let found =
            self.runtime.block_on(self.bucket.objects.head(&self.path(name))).map_err(explain)?;
        let reader = BufReader::with_capacity(self.bucket.objects.clone(), &found, RANGE_BYTES);
        Ok(Box::new(Download { reader, runtime: self.runtime.clone() }))
    }

    fn create(&self, name: &str, _: HubDisk) -> io::Result<Box<dyn NewFile>> {
        let writer =
            BufWriter::with_capacity(self.bucket.objects.clone(), self.path(name), PART_BYTES);
        let writer = Some(writer.with_max_concurrency(2));
        Ok(Box::new(Upload { writer, runtime: self.runtime.clone() }))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.runtime.block_on(self.bucket.delete(&self.path(name))).map_err(explain)
    }
}

/// Adds the cause and a hint. Removes tokens, because the output of a scheduled backup goes to a log.
fn explain(error: impl Into<anyhow::Error>) -> io::Error {
    let error = error.into();
    let mut text = error.to_string();
    if text.contains(METADATA_SERVICE) {
        return io::Error::other(
            "no credentials for S3 found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this machine an IAM role",
        );
    }
    let cause = error.root_cause().to_string();
    if !text.contains(&cause) {
        text = format!("{text}: {cause}");
    }
    if let Some((start, xml)) = text.split_once("<?xml") {
        // Other elements repeat the signature. Azure adds lines with ids to its message.
        let parts =
            ["<Code>", "<Message>"].map(|tag| xml.split(tag).nth(1)?.split(['<', '\n']).next());
        text = format!("{start}{}", Vec::from_iter(parts.into_iter().flatten()).join(": "));
    }
    let hint = if text.contains("403 Forbidden") { FORBIDDEN_HINT } else { "" };
    let words = text.split(' ').map(|word| match word.split_once('?') {
        Some((address, _)) if address.contains("://") => address,
        _ => word,
    });
    io::Error::other(words.collect::<Vec<_>>().join(" ") + hint)
}

struct Download {
    reader: BufReader,
    runtime: Handle,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.runtime.block_on(self.reader.read(buffer)).map_err(explain)
    }
}

struct Upload {
    /// `None` after the upload has ended.
    writer: Option<BufWriter>,
    runtime: Handle,
}

impl Write for Upload {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let written = self.runtime.block_on(writer.write(data)).map_err(explain);
        // The writer must not be used after an error.
        written.inspect_err(|_| self.abort())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for Upload {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let mut writer = self.writer.take().ok_or(io::ErrorKind::BrokenPipe)?;
        self.runtime.block_on(writer.shutdown()).map_err(explain)
    }
}

impl Upload {
    /// S3 keeps the parts of an upload until it is completed or aborted.
    fn abort(&mut self) {
        if let Some(mut writer) = self.writer.take() {
            let _ = self.runtime.block_on(writer.abort());
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_the_explanation_of_the_storage_but_no_token() {
        let error = anyhow::anyhow!(
            "PUT https://s3.test/b?sig=1 failed: <?xml version=\"1.0\"?><Error><Code>InvalidRequest</Code>\
             <Message>A checksum is required\nRequestId:7</Message><SignatureProvided>2</SignatureProvided></Error>"
        );
        let expected = "PUT https://s3.test/b failed: InvalidRequest: A checksum is required";
        assert_eq!(explain(error).to_string(), expected);
    }
}
