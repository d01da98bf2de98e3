//! Copies local files to and from the hub's own storage.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ironhub_client::blobs::{BlobContainer, BlobTransferError};

use super::{CommandError, progress_bar};

/// File name that stands for standard input or output.
pub(crate) const DASH: &str = "-";

/// Returns the contents of a file and its length, which is 0 for standard input.
pub(crate) fn open(file: &Path) -> Result<(Box<dyn Read + Send>, u64), CommandError> {
    if file == Path::new(DASH) {
        return Ok((Box::new(io::stdin()), 0));
    }
    let opened = File::open(file).map_err(|error| unreadable(file, &error))?;
    let length = opened.metadata().map_err(|error| unreadable(file, &error))?.len();
    Ok((Box::new(opened), length))
}

/// Reads a file, or standard input for [`DASH`].
pub(crate) fn read_text(file: &Path) -> io::Result<String> {
    if file == Path::new(DASH) { io::read_to_string(io::stdin()) } else { fs::read_to_string(file) }
}

/// Uploads `source`, the contents of `file`, with a progress bar.
pub(crate) async fn upload(
    container: &mut BlobContainer,
    blob: &str,
    source: &mut (dyn Read + Send),
    length: u64,
    file: &Path,
) -> Result<(), CommandError> {
    let bar = progress_bar::percentage(length, "Uploading");
    let uploaded = container.upload(blob, source, &mut |sent| bar.set_position(sent)).await;
    bar.finish_and_clear();
    uploaded.map_err(|error| match error {
        BlobTransferError::Client(error) => CommandError::Client(error),
        BlobTransferError::File(error) if error.kind() == io::ErrorKind::InvalidData => {
            CommandError::Refused(format!("{}: {error}", file.display()))
        }
        BlobTransferError::File(error) => unreadable(file, &error),
    })
}

/// Writes the blobs to one file, which only its owner can read, because they can contain keys. Unless the download succeeds,
/// `file` is not changed.
pub(crate) async fn download(
    container: &mut BlobContainer,
    blobs: &[&str],
    file: &Path,
) -> Result<(), CommandError> {
    if file == Path::new(DASH) {
        return copy(container, blobs, &mut io::stdout().lock()).await;
    }
    // Renaming would replace a device such as /dev/null, or a named pipe.
    if fs::metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
        let mut out = File::create(file).map_err(|error| unwritable(file, &error))?;
        return copy(container, blobs, &mut out).await;
    }
    let mut temporary = file.as_os_str().to_owned();
    temporary.push(".part");
    let _ = fs::remove_file(&temporary);
    let part = OpenOptions::new().create_new(true).write(true).mode(0o600).open(&temporary);
    let mut part = part.map_err(|error| unwritable(file, &error))?;
    let outcome = copy(container, blobs, &mut part).await.and_then(|()| {
        let renamed = part.sync_all().and_then(|()| fs::rename(&temporary, file));
        renamed.map_err(|error| unwritable(file, &error))
    });
    outcome.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

async fn copy(
    container: &mut BlobContainer,
    blobs: &[&str],
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    for blob in blobs {
        container.download(blob, &mut |piece| out.write_all(piece)).await?;
    }
    Ok(out.flush()?)
}

pub(crate) fn unreadable(file: &Path, error: &io::Error) -> CommandError {
    CommandError::Usage(format!("cannot read {}: {error}", file.display()))
}

fn unwritable(file: &Path, error: &io::Error) -> CommandError {
    CommandError::Usage(format!("cannot write {}: {error}", file.display()))
}
