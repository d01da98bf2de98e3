//! The names of blobs with routed messages.

use crate::error::{HubError, refuse};
use crate::ids::PartitionId;
use crate::limits::BLOB_NAME_CHARS_MAX;
use crate::time::UnixMs;

/// A format such as `{iothub}/{partition}/{YYYY}/{MM}/{DD}/{HH}/{mm}`. It must contain each of these parts once, in any
/// order and with other text between them.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlobNameFormat(String);

const PARTS: [&str; 7] = ["{iothub}", "{partition}", "{YYYY}", "{MM}", "{DD}", "{HH}", "{mm}"];

/// Maximum length of all values. The name of the hub is the longest.
const FILLED_CHARS_MAX: usize = 128;

impl Default for BlobNameFormat {
    fn default() -> Self {
        Self("{iothub}/{partition}/{YYYY}/{MM}/{DD}/{HH}/{mm}".to_owned())
    }
}

impl BlobNameFormat {
    pub fn new(format: &str) -> Result<Self, HubError> {
        if let Some(part) = PARTS.iter().find(|part| format.matches(**part).count() != 1) {
            return refuse(format!("fileNameFormat: must contain {part} exactly once"));
        }
        let rest = PARTS.iter().fold(format.to_owned(), |rest, part| rest.replace(part, ""));
        if let Some(bad) =
            rest.chars().find(|c| !c.is_ascii_alphanumeric() && !"/-_.=".contains(*c))
        {
            return refuse(format!("fileNameFormat: must not contain the character {bad:?}"));
        }
        if format.starts_with('/') || format.contains("//") || format.contains("..") {
            return refuse("fileNameFormat: must not contain empty path segments or \"..\"");
        }
        if rest.len() + FILLED_CHARS_MAX > BLOB_NAME_CHARS_MAX {
            return refuse(format!(
                "fileNameFormat: must have at most {BLOB_NAME_CHARS_MAX} characters"
            ));
        }
        Ok(Self(format.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of a blob that is started at this time (UTC).
    pub fn name(&self, hub: &str, partition: PartitionId, at: UnixMs) -> String {
        let time = at.iso8601();
        let [year, month, day, hour, minute] =
            [0..4, 5..7, 8..10, 11..13, 14..16].map(|digits| time.get(digits).unwrap_or_default());
        let partition = format!("{partition:02}");
        let values = [hub, &partition, year, month, day, hour, minute];
        PARTS
            .iter()
            .zip(values)
            .fold(self.0.clone(), |name, (part, value)| name.replace(part, value))
    }
}
