//! Compression (the frame format of LZ4) and encryption (age) of a backup. The programs `age` and `lz4` can undo both.

use std::io::{self, Cursor, Read};
use std::path::Path;

use age::stream::StreamWriter;
use anyhow::Context;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::location::NewFile;

const AGE_MAGIC: &[u8] = b"age-";
const LZ4_MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];

/// A public key of age.
pub(super) type Recipient = Box<dyn age::Recipient>;

#[expect(deprecated, reason = "`age-keygen` of Debian 12 and 13 makes only X25519 keys")]
pub(super) fn parse_recipient(text: &str) -> Option<Recipient> {
    match text.parse::<age::x25519::Recipient>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(text.parse::<age::pq::Recipient>().ok()?)),
    }
}

/// Whether a file begins like the result of [`wrap`], or is empty.
pub(super) fn may_be_backup(file: impl Read) -> io::Result<bool> {
    let mut start = Vec::new();
    file.take(LZ4_MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok([AGE_MAGIC, LZ4_MAGIC, &[]].contains(&start.as_slice()))
}

/// Compresses what is written to the file, and encrypts it if there are recipients.
pub(super) fn wrap(
    mut file: Box<dyn NewFile>,
    recipients: &[Recipient],
) -> anyhow::Result<Box<dyn NewFile>> {
    if !recipients.is_empty() {
        let encryptor = age::Encryptor::with_recipients(recipients.iter().map(AsRef::as_ref))?;
        file = Box::new(encryptor.wrap_output(file)?);
    }
    let frame = FrameInfo::new().block_size(BlockSize::Max256KB).content_checksum(true);
    Ok(Box::new(FrameEncoder::with_frame_info(frame, file)))
}

impl NewFile for StreamWriter<Box<dyn NewFile>> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        StreamWriter::finish(*self)?.finish()
    }
}

impl NewFile for FrameEncoder<Box<dyn NewFile>> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        FrameEncoder::finish(*self)?.finish()
    }
}

/// Decrypts and decompresses a file, as far as its first bytes call for it.
pub(super) fn unwrap(
    mut file: Box<dyn Read>,
    identity: Option<&Path>,
) -> anyhow::Result<Box<dyn Read>> {
    if starts_with(&mut file, AGE_MAGIC)? {
        let path = identity
            .context("the backup is encrypted; add --identity with the file of its private key")?;
        let keys =
            read_identities(path).with_context(|| format!("--identity {}", path.display()))?;
        let decryptor = age::Decryptor::new(file).context("the backup is damaged")?;
        let decrypted = decryptor.decrypt(keys.iter().map(|key| &**key as &dyn age::Identity));
        file = Box::new(
            decrypted.with_context(|| format!("cannot decrypt it with {}", path.display()))?,
        );
    } else if identity.is_some() {
        anyhow::bail!(
            "the backup is not encrypted, so somebody may have replaced it; to use it anyway, omit --identity"
        );
    }
    if starts_with(&mut file, LZ4_MAGIC).context("the backup is damaged")? {
        file = Box::new(FrameDecoder::new(file));
    }
    Ok(file)
}

fn read_identities(path: &Path) -> anyhow::Result<Vec<Box<dyn age::Identity + Send + Sync>>> {
    Ok(age::IdentityFile::from_buffer(std::fs::read(path)?.as_slice())?.into_identities()?)
}

/// Looks at the first bytes without consuming them.
fn starts_with(file: &mut Box<dyn Read>, magic: &[u8]) -> io::Result<bool> {
    let mut start = Vec::new();
    file.take(magic.len() as u64).read_to_end(&mut start)?;
    let matches = start == magic;
    let rest = std::mem::replace(file, Box::new(io::empty()));
    *file = Box::new(Cursor::new(start).chain(rest));
    Ok(matches)
}
