//! Opens the object storage that the operator names with a URL, for backups.

use std::sync::Arc;

use ironhub_client::percent;
use ironhub_net::outbound::{ObjectClient, Outbound};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{HttpRequestBody, HttpService};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use super::azure::{AzureContainer, client, retries};
use super::url::ContainerUrl;

/// A bucket of S3, or a container of Azure Blob Storage.
pub struct Bucket {
    /// The objects in it.
    pub objects: Arc<dyn ObjectStore>,
    /// The SAS URL of a container.
    container: Option<String>,
    client: ObjectClient,
}

impl Bucket {
    /// Opens `s3://BUCKET[/PATH]` with the credentials of the variables `AWS_*`, or a URL of Azure Blob Storage with a SAS
    /// token. Also returns the path in the bucket. Makes no connection.
    pub fn open(url: &str, outbound: &Outbound) -> anyhow::Result<(Self, String)> {
        let outbound = &outbound.to_any_address();
        let client = client(outbound);
        if let Some(address) = url.strip_prefix("s3://") {
            let (bucket, path) = address.split_once('/').unwrap_or((address, ""));
            // A bucket with Object Lock refuses uploads without a checksum.
            let builder = AmazonS3Builder::from_env().with_checksum_algorithm(Checksum::SHA256);
            let builder = builder.with_bucket_name(bucket).with_retry(retries());
            let objects = Arc::new(builder.with_http_connector(client.clone()).build()?);
            return Ok((Self { objects, container: None, client }, path.into()));
        }
        let (container, path) = split_container(url);
        let objects = AzureContainer::open(&ContainerUrl::parse(&container)?, outbound)?.objects;
        Ok((Self { objects, container: Some(container), client }, path))
    }

    /// Deletes an object. For a container, `object_store` would send a batch request, which other hubs do not support.
    pub async fn delete(&self, path: &Path) -> anyhow::Result<()> {
        let Some((container, token)) = self.container.as_ref().and_then(|url| url.split_once('?'))
        else {
            return Ok(self.objects.delete(path).await?);
        };
        let blob: Vec<String> = path.parts().map(|part| percent::encode(part.as_ref())).collect();
        let request = http::Request::delete(format!("{container}/{}?{token}", blob.join("/")));
        let status = self.client.call(request.body(HttpRequestBody::empty())?).await?.status();
        anyhow::ensure!(status.is_success(), "the storage answered with {status}");
        Ok(())
    }
}

/// Splits a SAS URL into the URL of its container and the path in it.
fn split_container(url: &str) -> (String, String) {
    let (address, token) = url.split_once('?').unwrap_or((url, ""));
    let parts: Vec<&str> = address.split('/').collect();
    // Azure has the account in the host name, and compatible services in the path.
    let has_account_in_host = parts.get(2).is_some_and(|host| host.contains(".blob."));
    let length = if has_account_in_host { 4 } else { 5 };
    let (container, path) = parts.split_at(length.min(parts.len()));
    (format!("{}?{token}", container.join("/")), path.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_follows_the_container() {
        for (container, rest, path) in [
            ("https://a.blob.core.windows.net/c", "", ""),
            ("https://a.blob.core.windows.net/c", "/daily/x.backup", "daily/x.backup"),
            ("http://127.0.0.1:10000/account/c", "/", ""),
            ("https://hub.test/ironhub-storage/c", "/daily/", "daily/"),
            ("https://own.example.com/c", "", ""),
        ] {
            let split = split_container(&format!("{container}{rest}?sig=a/b"));
            assert_eq!(split, (format!("{container}?sig=a/b"), path.to_owned()));
        }
    }
}
