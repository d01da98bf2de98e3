//! The storage for uploaded files (device-protocols.md 5). The limits of uploads are settings of the hub.

use serde::Deserialize;
use serde_json::Value;

use super::ConfigError;
use crate::blob::{Secret, UploadStorage};

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct UploadArgs {
    /// Storage for uploaded files: `local`, `azure://ACCOUNT/CONTAINER[?endpoint=URL]` or
    /// `s3://BUCKET?region=REGION[&endpoint=URL]` [default: local, the data directory]
    #[arg(long, env = "IRONHUB_UPLOAD_STORAGE", value_name = "URL")]
    pub upload_storage: Option<String>,
    /// Access key id for s3:// storage
    #[arg(long, env = "IRONHUB_UPLOAD_KEY_ID", value_name = "ID")]
    pub upload_key_id: Option<String>,
    /// Account key for azure:// storage, or secret access key for s3://; set it by variable or file to keep it out of
    /// the process list
    #[arg(long, env = "IRONHUB_UPLOAD_KEY", value_name = "KEY", hide_env_values = true)]
    pub upload_key: Option<String>,
}

/// The `[upload]` table.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadFile {
    /// See [`UploadArgs::upload_storage`].
    pub storage: Option<String>,
    /// See [`UploadArgs::upload_key_id`].
    pub key_id: Option<String>,
    /// See [`UploadArgs::upload_key`].
    pub key: Option<String>,
    /// Validity of an upload URL.
    pub sas_seconds: Option<Value>,
    /// Quota of each device, in bytes.
    pub device_quota_bytes: Option<u64>,
    /// Age at which files are deleted.
    pub retention_hours: Option<Value>,
    /// Whether services receive notifications.
    pub notifications: Option<bool>,
}

/// Merges and checks the settings of the storage for uploaded files.
pub(super) fn storage(args: UploadArgs, file: UploadFile) -> Result<UploadStorage, ConfigError> {
    let storage = args.upload_storage.or(file.storage).unwrap_or_else(|| "local".into());
    let key_id = args.upload_key_id.or(file.key_id);
    parse_storage(&storage, key_id, args.upload_key.or(file.key).map(Secret))
}

fn parse_storage(
    text: &str,
    key_id: Option<String>,
    key: Option<Secret>,
) -> Result<UploadStorage, ConfigError> {
    if text == "local" {
        return Ok(UploadStorage::Local);
    }
    let (scheme, rest) = text.split_once("://").ok_or_else(|| {
        invalid_storage(
            text,
            "must be `local`, `azure://ACCOUNT/CONTAINER` or `s3://BUCKET?region=REGION`",
        )
    })?;
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut endpoint = None;
    let mut region = None;
    for option in query.split('&').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("endpoint", url)) => {
                endpoint = Some(check_endpoint(url).ok_or_else(|| {
                    invalid_storage(text, "endpoint must be http(s)://HOST[:PORT]")
                })?)
            }
            Some(("region", name)) if scheme == "s3" => region = Some(name.to_owned()),
            _ => {
                return Err(invalid_storage(
                    text,
                    "unknown option; use endpoint or, for s3, region",
                ));
            }
        }
    }
    match scheme {
        "azure" => {
            let (account, container) = place
                .split_once('/')
                .ok_or_else(|| invalid_storage(text, "must be azure://ACCOUNT/CONTAINER"))?;
            if !is_storage_name(account) || !is_storage_name(container) {
                return Err(invalid_storage(text, "invalid account or container name"));
            }
            Ok(UploadStorage::Azure {
                account: account.into(),
                container: container.into(),
                endpoint,
                key: key.ok_or_else(|| missing_setting(text, "key"))?,
            })
        }
        "s3" => {
            if !is_storage_name(place) {
                return Err(invalid_storage(text, "invalid bucket name"));
            }
            Ok(UploadStorage::S3 {
                bucket: place.into(),
                region: region.ok_or_else(|| invalid_storage(text, "requires ?region=REGION"))?,
                endpoint,
                key_id: key_id.ok_or_else(|| missing_setting(text, "key_id"))?,
                key: key.ok_or_else(|| missing_setting(text, "key"))?,
            })
        }
        _ => Err(invalid_storage(text, "must be local, azure:// or s3://")),
    }
}

/// Returns the endpoint if it is `http(s)://HOST[:PORT]` and has only characters that need no escapes in the URL of an
/// upload.
fn check_endpoint(url: &str) -> Option<String> {
    let url = url.strip_suffix('/').unwrap_or(url);
    let host = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let is_plain = host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._:[]".contains(&b));
    (!host.is_empty() && is_plain).then(|| url.to_owned())
}

fn is_storage_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.$".contains(&b))
}

fn invalid_storage(storage: &str, why: &str) -> ConfigError {
    ConfigError(format!("upload.storage: {storage:?}: {why}"))
}

fn missing_setting(storage: &str, name: &str) -> ConfigError {
    ConfigError(format!("upload.{name}: required for {storage}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, key_id: bool, key: bool, expected: Result<UploadStorage, &str>) {
        let given = |there: bool, text: &str| there.then(|| text.to_owned());
        let storage = parse_storage(text, given(key_id, "id"), given(key, "k").map(Secret));
        match (storage, expected) {
            (Ok(storage), Ok(expected)) => assert_eq!(storage, expected, "{text}"),
            (Err(error), Err(start)) => {
                assert!(error.to_string().starts_with(start), "{text}: {error}");
            }
            (storage, expected) => panic!("{text}: {storage:?}, not {expected:?}"),
        }
    }

    #[test]
    fn storage_urls_are_parsed() {
        check("local", false, false, Ok(UploadStorage::Local));
        let azure = |endpoint: Option<&str>| UploadStorage::Azure {
            account: "acct".into(),
            container: "files".into(),
            endpoint: endpoint.map(str::to_owned),
            key: Secret("k".into()),
        };
        check("azure://acct/files", false, true, Ok(azure(None)));
        let azurite = Ok(azure(Some("http://127.0.0.1:10000")));
        check("azure://acct/files?endpoint=http://127.0.0.1:10000/", false, true, azurite);
        let s3 = |endpoint: Option<&str>| UploadStorage::S3 {
            bucket: "files.example".into(),
            region: "eu-central-1".into(),
            endpoint: endpoint.map(str::to_owned),
            key_id: "id".into(),
            key: Secret("k".into()),
        };
        check("s3://files.example?region=eu-central-1", true, true, Ok(s3(None)));
        let other = Ok(s3(Some("https://s3.example.net")));
        check(
            "s3://files.example?endpoint=https://s3.example.net&region=eu-central-1",
            true,
            true,
            other,
        );
    }

    #[test]
    fn errors_start_with_the_setting() {
        for (text, key_id, key, setting) in [
            ("disk", true, true, "upload.storage"),
            ("ftp://x", true, true, "upload.storage"),
            ("azure://acct", true, true, "upload.storage"),
            ("azure://acct/Files", true, true, "upload.storage"),
            ("azure://acct/files/more", true, true, "upload.storage"),
            ("azure://acct/files?region=x", true, true, "upload.storage"),
            ("azure://acct/files?endpoint=ftp://x", true, true, "upload.storage"),
            ("azure://acct/files?endpoint=http://x/y", true, true, "upload.storage"),
            ("azure://acct/files", true, false, "upload.key:"),
            ("s3://b", true, true, "upload.storage"),
            ("s3://b?region=r", false, true, "upload.key_id:"),
            ("s3://b?region=r", true, false, "upload.key:"),
        ] {
            check(text, key_id, key, Err(setting));
        }
    }
}
