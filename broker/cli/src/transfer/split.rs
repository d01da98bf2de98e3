//! Separates the configurations in a file from its devices, because the hub imports them from a blob of their own.
//! Refuses files that are not JSON lines in UTF-8.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use ironhub_domain::limits::IMPORT_LINE_BYTES_MAX;
use serde_json::Value;

/// Maximum size of all configurations, which wait in memory. It is more than a hub can have.
const CONFIGURATIONS_BYTES_MAX: usize = 256 << 20;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Reads a file in which each configuration is replaced by an empty line, so that errors name the right lines.
pub(super) struct DeviceLines<R> {
    source: BufReader<R>,
    line: Cursor<Vec<u8>>,
    /// The number of lines that were read.
    number: u64,
    /// The configurations that were read so far, one on each line.
    pub configurations: Vec<u8>,
}

impl<R: Read> DeviceLines<R> {
    pub(super) fn new(source: R) -> Self {
        let source = BufReader::new(source);
        Self { source, line: Cursor::default(), number: 0, configurations: Vec::new() }
    }

    fn read_line(&mut self) -> io::Result<()> {
        let mut line = Vec::new();
        let limit = IMPORT_LINE_BYTES_MAX as u64 + 8;
        self.source.by_ref().take(limit).read_until(b'\n', &mut line)?;
        self.number += 1;
        if self.number == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        check_form(&line, self.number)
            .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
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

/// Names the cause if the whole file has another form. The hub would report an error for each line.
fn check_form(line: &[u8], number: u64) -> Result<(), String> {
    const FORM: &str = "the file must have one JSON object per line";
    match line.trim_ascii() {
        [b'[', ..] if number == 1 => {
            Err(format!("{FORM}, not an array; convert it with jq -c '.[]'"))
        }
        [b'{'] if number == 1 => Err(format!("{FORM}; convert it with jq -c .")),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err("it is UTF-16; save it as UTF-8".into()),
        text @ [first, ..]
            if number == 1 && *first != b'{' && text.iter().any(|byte| b",;\t".contains(byte)) =>
        {
            Err(format!(r#"CSV is not supported; {FORM}, such as {{"id":"pump-1"}}"#))
        }
        text if text.len() > IMPORT_LINE_BYTES_MAX => {
            Err(format!("line {number} is longer than {IMPORT_LINE_BYTES_MAX} bytes"))
        }
        text if str::from_utf8(text).is_err() => {
            Err(format!("line {number} is not valid UTF-8; save the file as UTF-8"))
        }
        _ => Ok(()),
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

    #[test]
    fn a_file_in_another_form_is_refused_with_the_cause() {
        for (file, cause) in [
            (&b"[\n  {\n"[..], "not an array"),
            (b"{\r\n  \"id\": \"d\"", "jq -c ."),
            (b"\xff\xfe{\0", "UTF-16"),
            (b"\xef\xbb\xbfSerial;Site\n1;a\n", "CSV"),
            (b"{}\n\n{\"id\":\"K\xf6ln\"}\n", "line 3 is not valid UTF-8"),
        ] {
            let error = io::read_to_string(DeviceLines::new(file)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
