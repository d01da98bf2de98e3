//! The request body of `POST /jobs/create`.

use std::fmt;

use crate::error::{HubError, check_chars, check_size, refuse};
use crate::job::status::JobType;
use crate::job::transfer::{CONFIGURATIONS_BLOB, DEVICES_BLOB};
use crate::json::{Fields, TextFields};
use crate::limits::{BLOB_NAME_CHARS_MAX, CONTAINER_URI_BYTES_MAX};
use crate::registry::import::MergeOptions;

/// The largest body: two URIs, two names, and the other members.
const BODY_BYTES_MAX: usize = 2 * CONTAINER_URI_BYTES_MAX + 2 * 6 * BLOB_NAME_CHARS_MAX + 8192;

/// The URI of a blob container, with a SAS as query.
#[derive(Clone, PartialEq, Eq)]
pub struct ContainerUri(String);

impl ContainerUri {
    fn new(name: &str, uri: String) -> Result<Self, HubError> {
        if uri.len() > CONTAINER_URI_BYTES_MAX {
            return refuse(format!(
                "{name} too long, the maximum is {CONTAINER_URI_BYTES_MAX} bytes"
            ));
        }
        let rest = uri.strip_prefix("https://").or_else(|| uri.strip_prefix("http://"));
        let is_valid = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
            && uri.chars().all(|c| c.is_ascii_graphic());
        if is_valid {
            Ok(Self(uri))
        } else {
            refuse(format!("{name} is not a valid container URL"))
        }
    }

    /// The container of a stored job.
    pub fn from_stored(uri: String) -> Self {
        Self(uri)
    }

    /// The URI with the SAS.
    pub fn uri(&self) -> &str {
        &self.0
    }

    /// The URI without the SAS.
    pub fn address(&self) -> &str {
        self.0.split(['?', '#']).next().unwrap_or_default()
    }
}

/// Omits the SAS, so that it never appears in logs.
impl fmt::Debug for ContainerUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.address())
    }
}

/// The type of the job with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferDirection {
    Export {
        /// `outputBlobContainerUri`
        output: ContainerUri,
        /// `outputBlobName`
        blob: String,
        /// `excludeKeysInExport`
        without_keys: bool,
    },
    Import {
        /// `inputBlobContainerUri`
        input: ContainerUri,
        /// `inputBlobName`
        blob: String,
        /// `outputBlobContainerUri`, for the error log.
        output: ContainerUri,
    },
}

impl TransferDirection {
    pub const fn job_type(&self) -> JobType {
        match self {
            Self::Export { .. } => JobType::Export,
            Self::Import { .. } => JobType::Import,
        }
    }
}

/// A request for an import or export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferRequest {
    /// The type with its parameters.
    pub direction: TransferDirection,
    /// `configurationsBlobName`, if the request includes configurations (`includeConfigurations`).
    pub configurations: Option<String>,
    /// Set for the type `merge`, an import with [rules](crate::registry::import::merge) that Azure IoT Hub does not have.
    pub merge: Option<MergeOptions>,
}

impl TransferRequest {
    /// The members whose default would hide a misspelled name.
    const OPTIONS: [&str; 7] = [
        "replace",
        "dryRun",
        "inputBlobName",
        "outputBlobName",
        "excludeKeysInExport",
        "includeConfigurations",
        "configurationsBlobName",
    ];

    /// Parses and checks a body. Ignores unknown members. Null means absent.
    ///
    /// Refuses the `storageAuthenticationType` `identityBased`, because it requires a managed identity, which only
    /// exists in Azure.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        check_size(body.len(), BODY_BYTES_MAX)?;
        let body = TextFields::parse(body)?;
        body.check_spelling(&Self::OPTIONS)?;
        match body.nonempty_text("storageAuthenticationType")? {
            None => {}
            Some(word) if word.eq_ignore_ascii_case("keyBased") => {}
            Some(word) if word.eq_ignore_ascii_case("identityBased") => {
                return refuse(
                    "storageAuthenticationType identityBased is not supported, because this hub has no \
                     managed identity; use a container URI with a SAS",
                );
            }
            Some(_) => return refuse("storageAuthenticationType must be keyBased"),
        }
        let kind = body.require("type", Fields::nonempty_text)?;
        // It is a type and not an option, because an older hub would ignore an option and overwrite devices.
        let merge = MergeOptions {
            replace: body.flag("replace")?.unwrap_or(false),
            dry_run: body.flag("dryRun")?.unwrap_or(false),
        };
        let merge = match kind.eq_ignore_ascii_case("merge") {
            false if merge.dry_run => return refuse("dryRun requires the type merge"),
            is_merge => is_merge.then_some(merge),
        };
        let direction = match merge.map(|_| JobType::Import).or(JobType::parse(&kind)) {
            Some(JobType::Export) => TransferDirection::Export {
                output: read_container(&body, "outputBlobContainerUri")?,
                blob: read_blob(&body, "outputBlobName", DEVICES_BLOB)?,
                without_keys: body.flag("excludeKeysInExport")?.unwrap_or(false),
            },
            Some(JobType::Import) => TransferDirection::Import {
                input: read_container(&body, "inputBlobContainerUri")?,
                blob: read_blob(&body, "inputBlobName", DEVICES_BLOB)?,
                output: read_container(&body, "outputBlobContainerUri")?,
            },
            Some(_) | None => {
                return refuse("type must be export, import or merge");
            }
        };
        let configurations = if body.flag("includeConfigurations")?.unwrap_or(false) {
            Some(read_blob(&body, "configurationsBlobName", CONFIGURATIONS_BLOB)?)
        } else {
            None
        };
        let (TransferDirection::Export { blob: devices, .. }
        | TransferDirection::Import { blob: devices, .. }) = &direction;
        if configurations.as_ref() == Some(devices) {
            return refuse("configurationsBlobName must differ from the blob name of the devices");
        }
        Ok(Self { direction, configurations, merge })
    }
}

fn read_container(body: &TextFields, name: &str) -> Result<ContainerUri, HubError> {
    let uri = body.require(name, Fields::nonempty_text)?;
    ContainerUri::new(name, uri)
}

fn read_blob(body: &TextFields, name: &str, default: &str) -> Result<String, HubError> {
    let blob = body.nonempty_text(name)?.unwrap_or_else(|| default.to_owned());
    check_chars(name, &blob, BLOB_NAME_CHARS_MAX)?;
    if blob.chars().any(char::is_control) || blob.split('/').any(|part| matches!(part, "." | ".."))
    {
        return refuse(format!("{name} is not a valid blob name"));
    }
    Ok(blob)
}
