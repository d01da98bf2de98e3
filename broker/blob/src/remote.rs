//! Uploads to an external storage account. The device gets a URL that is signed for that storage.
//!
//! | storage | URL for the device | supported clients |
//! | --- | --- | --- |
//! | Azure Blob Storage, Azurite | a service SAS for one blob, `rw` | every SDK: blocks or one request |
//! | S3 and compatible services | a pre-signed PUT | programs that send a plain PUT; SDKs support only Azure's protocol |
//!
//! The hub itself only checks whether a blob exists, through `object_store`. It signs URLs for Azure
//! itself, because that crate signs the encoded name, which Azure refuses if the name has a space, and because its URLs
//! permit only writing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::Mac;
use hyper::Method;
use ironhub_client::percent;
use ironhub_client::storage_key::expiry;
use ironhub_domain::time::UnixMs;
use ironhub_net::outbound::{ObjectClient, Outbound};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};

use super::account_key::hmac;
use super::error::BlobError;
use super::name::BlobName;
use super::sas::UPLOAD;
use super::storage::{BlobFacts, UploadTarget};
use crate::{Secret, UploadStorage};

/// The version of Azure's tokens. All versions from 2020-12-06 have the same string to sign.
const SAS_VERSION: &str = "2023-11-03";

/// Devices wait for these requests, so there are few retries and short timeouts.
const RETRIES_MAX: usize = 2;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const CALL_TIME_MAX: Duration = Duration::from_secs(15);

/// An external container or bucket.
pub struct RemoteStorage {
    objects: Arc<dyn ObjectStore>,
    signing: Signing,
    /// The URL of the container, starting with `https://host`.
    base: String,
    host_name: String,
    container_name: String,
}

enum Signing {
    Azure(AccountKey),
    S3(Arc<AmazonS3>),
}

impl RemoteStorage {
    /// Prepares access to the external storage; `None` if uploads go to this node. Does not connect, so the hub also
    /// starts while the storage is unavailable.
    ///
    /// The storage may have any address, because the hub's own settings name it.
    pub fn open(setting: &UploadStorage, outbound: &Outbound) -> anyhow::Result<Option<Self>> {
        let outbound = &outbound.to_any_address();
        match setting {
            UploadStorage::Local => Ok(None),
            UploadStorage::Azure { account, container, endpoint, key } => {
                azure(account, container, endpoint.as_deref(), key, outbound).map(Some)
            }
            UploadStorage::S3 { bucket, region, endpoint, key_id, key } => {
                let aws = format!("https://s3.{region}.amazonaws.com");
                let endpoint = endpoint.as_deref().unwrap_or(&aws);
                s3(bucket, region, endpoint, (key_id, key), outbound).map(Some)
            }
        }
    }

    /// See [`super::Storage::upload_target`].
    pub async fn upload_target(
        &self,
        name: &BlobName,
        expires: UnixMs,
        now: UnixMs,
    ) -> Result<UploadTarget, BlobError> {
        // `object_store` cannot find names with empty segments.
        let name = &name.without_empty_parts()?;
        let sas_token = match &self.signing {
            Signing::Azure(key) => key.token(name, expires),
            Signing::S3(s3) => {
                let left = Duration::from_millis(expires.0.saturating_sub(now.0));
                let url = s3.signed_url(Method::PUT, &path(name)?, left).await.map_err(remote)?;
                format!("?{}", url.query().unwrap_or_default())
            }
        };
        Ok(UploadTarget {
            host_name: self.host_name.clone(),
            container_name: self.container_name.clone(),
            blob_name: name.as_str().into(),
            sas_token,
        })
    }

    /// See [`super::Storage::stat`].
    pub async fn stat(&self, name: &BlobName) -> Result<Option<BlobFacts>, BlobError> {
        let found = match self.objects.head(&path(name)?).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(remote(error)),
        };
        let modified = u64::try_from(found.last_modified.timestamp_millis()).unwrap_or_default();
        Ok(Some(BlobFacts {
            bytes: found.size,
            last_modified: UnixMs(modified),
            uri: format!("{}/{}", self.base, name.url_path()),
        }))
    }
}

fn azure(
    account: &str,
    container: &str,
    endpoint: Option<&str>,
    key: &Secret,
    outbound: &Outbound,
) -> anyhow::Result<RemoteStorage> {
    // Azure has the account in the host name, in all its clouds. Emulators and other compatible services have it in the path.
    let (service, container_name) = match endpoint {
        None => (format!("https://{account}.blob.core.windows.net"), container.to_owned()),
        Some(endpoint) if host(endpoint).starts_with(&format!("{account}.")) => {
            (endpoint.to_owned(), container.to_owned())
        }
        Some(endpoint) => (format!("{endpoint}/{account}"), format!("{account}/{container}")),
    };
    let secret = STANDARD.decode(&key.0).context("upload.key: must be an account key in base64")?;
    let objects = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_access_key(&key.0)
        .with_endpoint(service.clone())
        .with_http_connector(client(outbound))
        .with_retry(retries())
        .build()
        .context("upload.storage")?;
    Ok(RemoteStorage {
        objects: Arc::new(objects),
        signing: Signing::Azure(AccountKey {
            resource: format!("/blob/{account}/{container}"),
            secret,
        }),
        base: format!("{service}/{container}"),
        host_name: host(endpoint.unwrap_or(&service)),
        container_name,
    })
}

fn s3(
    bucket: &str,
    region: &str,
    endpoint: &str,
    (key_id, key): (&str, &Secret),
    outbound: &Outbound,
) -> anyhow::Result<RemoteStorage> {
    let objects = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region)
        .with_endpoint(endpoint)
        .with_access_key_id(key_id)
        .with_secret_access_key(&key.0)
        // The bucket must be in the path, because devices get it as the container name.
        .with_virtual_hosted_style_request(false)
        .with_http_connector(client(outbound))
        .with_retry(retries())
        .build()
        .context("upload.storage")?;
    let objects = Arc::new(objects);
    Ok(RemoteStorage {
        objects: objects.clone(),
        signing: Signing::S3(objects),
        base: format!("{endpoint}/{bucket}"),
        host_name: host(endpoint),
        container_name: bucket.into(),
    })
}

fn client(outbound: &Outbound) -> ObjectClient {
    ObjectClient::new(outbound, CONNECT_TIME_MAX, CALL_TIME_MAX)
}

fn retries() -> RetryConfig {
    RetryConfig { max_retries: RETRIES_MAX, retry_timeout: CALL_TIME_MAX, ..RetryConfig::default() }
}

fn host(url: &str) -> String {
    url.split_once("://").map_or(url, |(_, host)| host).to_owned()
}

pub(crate) fn path(name: &BlobName) -> Result<Path, BlobError> {
    Path::parse(name.as_str()).map_err(|error| BlobError::Remote(error.to_string()))
}

fn remote(error: object_store::Error) -> BlobError {
    BlobError::Remote(error.to_string())
}

/// The key of a storage account, which signs service SAS
/// (<https://learn.microsoft.com/rest/api/storageservices/create-service-sas>).
struct AccountKey {
    /// `/blob/{account}/{container}`.
    resource: String,
    secret: Vec<u8>,
}

impl AccountKey {
    fn token(&self, name: &BlobName, expires: UnixMs) -> String {
        // Azure expects whole seconds.
        let until = expiry(UnixMs(expires.0 / 1000 * 1000));
        let signature = self.sign(SAS_VERSION, name, &until);
        format!(
            "?sv={SAS_VERSION}&sr=b&sp={UPLOAD}&se={}&sig={}",
            percent::encode(&until),
            percent::encode(&signature)
        )
    }

    fn sign(&self, version: &str, name: &BlobName, until: &str) -> String {
        let resource = format!("{}/{name}", self.resource);
        // Permissions, start, expiry, resource, identifier, address, protocol, version, kind, snapshot, encryption
        // scope, and five response headers.
        let fields =
            [UPLOAD, "", until, &resource, "", "", "", version, "b", "", "", "", "", "", "", ""];
        STANDARD.encode(hmac(&self.secret, &fields.join("\n")).finalize().into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNTIL: UnixMs = UnixMs(1_767_323_045_678);
    /// The account key that Azurite publishes.
    const KEY: &str =
        "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

    fn open(setting: UploadStorage) -> RemoteStorage {
        RemoteStorage::open(&setting, &Outbound::default()).unwrap().unwrap()
    }

    fn azure_storage(endpoint: Option<&str>) -> RemoteStorage {
        open(UploadStorage::Azure {
            account: "devstoreaccount1".into(),
            container: "files".into(),
            endpoint: endpoint.map(str::to_owned),
            key: Secret(KEY.into()),
        })
    }

    async fn target(storage: &RemoteStorage) -> UploadTarget {
        let name = BlobName::of_device("d1", "my file#1.txt").unwrap();
        storage.upload_target(&name, UNTIL, UnixMs(UNTIL.0 - 3_600_000)).await.unwrap()
    }

    #[test]
    fn signature_equals_that_of_the_storage_sdk() {
        // azure-storage-blob 12.31.1: generate_blob_sas(..., permission rw, expiry 2026-01-02T03:04:05Z).
        let key = AccountKey {
            resource: "/blob/devstoreaccount1/files".into(),
            secret: STANDARD.decode(KEY).unwrap(),
        };
        let name = BlobName::of_device("d1", "my file#1.txt").unwrap();
        assert_eq!(
            key.sign("2026-10-06", &name, "2026-01-02T03:04:05Z"),
            "UtMmhau35sBBtRrYx8M/47wGAjlD6C6iBNbFVMWYL6c="
        );
    }

    #[tokio::test]
    async fn account_is_in_the_host_name_or_in_the_path() {
        let here = target(&azure_storage(Some("http://127.0.0.1:10000"))).await;
        assert_eq!(here.host_name, "127.0.0.1:10000");
        assert_eq!(here.container_name, "devstoreaccount1/files");
        assert_eq!(here.blob_name, "d1/my file#1.txt");
        assert!(
            here.sas_token
                .starts_with("?sv=2023-11-03&sr=b&sp=rw&se=2026-01-02T03%3A04%3A05Z&sig=")
        );
        let there = target(&azure_storage(None)).await;
        assert_eq!(there.host_name, "devstoreaccount1.blob.core.windows.net");
        assert_eq!(there.container_name, "files");
        assert_eq!(there.sas_token, here.sas_token);
        for host in ["blob.core.usgovcloudapi.net", "z12.blob.storage.azure.net"] {
            let host = format!("devstoreaccount1.{host}");
            let other = target(&azure_storage(Some(&format!("https://{host}")))).await;
            assert_eq!((other.host_name, &*other.container_name), (host, "files"));
        }
    }

    #[tokio::test]
    async fn a_name_with_empty_parts_is_stored_without_them() {
        let name = BlobName::of_device("d1", "/tmp//a.txt").unwrap();
        let storage = azure_storage(None);
        let target = storage.upload_target(&name, UNTIL, UnixMs(0)).await.unwrap();
        assert_eq!(target.blob_name, "d1/tmp/a.txt");
    }

    #[tokio::test]
    async fn s3_upload_has_a_presigned_url() {
        let storage = open(UploadStorage::S3 {
            bucket: "files".into(),
            region: "eu-central-1".into(),
            endpoint: None,
            key_id: "id".into(),
            key: Secret("secret".into()),
        });
        let target = target(&storage).await;
        assert_eq!(target.host_name, "s3.eu-central-1.amazonaws.com");
        assert_eq!(target.container_name, "files");
        assert!(target.sas_token.starts_with("?X-Amz-"), "{}", target.sas_token);
        assert!(target.sas_token.contains("X-Amz-Expires=3600&"), "{}", target.sas_token);
    }

    #[tokio::test]
    async fn unreachable_storage_is_an_error_and_not_a_missing_blob() {
        // Nothing listens on port 1 of the loopback address.
        let storage = azure_storage(Some("http://127.0.0.1:1"));
        let name = BlobName::of_device("d1", "a").unwrap();
        assert!(matches!(storage.stat(&name).await, Err(BlobError::Remote(_))));
    }

    #[test]
    fn error_for_an_invalid_key_names_the_setting() {
        let setting = UploadStorage::Azure {
            account: "acct".into(),
            container: "files".into(),
            endpoint: None,
            key: Secret("not base64!".into()),
        };
        let error = RemoteStorage::open(&setting, &Outbound::default()).err().unwrap();
        assert!(error.to_string().starts_with("upload.key:"), "{error}");
    }
}
