//! Separates the configurations in a file from its devices, because the hub imports them from a blob of their own.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use ironhub_domain::limits::IMPORT_LINE_BYTES_MAX;
use serde_json::Value;

/// Maximum size of all configurations, which wait in memory. It is more than a hub can have.
const CONFIGURATIONS_BYTES_MAX: usize = 256 << 20;

/// Reads a file in which each configuration is replaced by an empty line, so that errors name the right lines.
pub(super) struct DeviceLines<R> {
    source: BufReader<R>,
    line: Cursor<Vec<u8>>,
    /// The configurations that were read so far, one on each line.
    pub configurations: Vec<u8>,
}

impl<R: Read> DeviceLines<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source: BufReader::new(source), line: Cursor::default(), configurations: Vec::new() }
    }

    /// A line that is too long is passed on in pieces, and the hub refuses it.
    fn read_line(&mut self) -> io::Result<()> {
        let mut line = Vec::new();
        let limit = IMPORT_LINE_BYTES_MAX as u64 + 2;
        self.source.by_ref().take(limit).read_until(b'\n', &mut line)?;
        if is_configuration(&line) {
            if self.configurations.len() > CONFIGURATIONS_BYTES_MAX {
                return Err(io::Error::other("it contains too many configurations"));
            }
            self.configurations.extend(line.trim_ascii_end());
            self.configurations.push(b'\n');
            line = b"\n".to_vec();
        }
        self.line = Cursor::new(line);
        Ok(())
    }
}

impl<R: Read> Read for DeviceLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.fill_buf()?.is_empty() {
            self.read_line()?;
        }
        self.line.read(buffer)
    }
}

fn is_configuration(line: &[u8]) -> bool {
    // The search spares the parser for nearly all lines of devices.
    str::from_utf8(line).is_ok_and(|line| line.contains("\"content\""))
        && serde_json::from_slice::<Value>(line).is_ok_and(|line| line["content"].is_object())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_are_replaced_by_empty_lines() {
        let device = r#"{"id":"d","tags":{"content":{}}}"#;
        let configuration = r#"{"id":"c","content":{}}"#;
        let file = format!("{configuration}\r\n{device}\ninvalid\n{configuration}");
        let mut lines = DeviceLines::new(file.as_bytes());
        assert_eq!(io::read_to_string(&mut lines).unwrap(), format!("\n{device}\ninvalid\n\n"));
        assert_eq!(lines.configurations, format!("{configuration}\n{configuration}\n").as_bytes());
    }
}
