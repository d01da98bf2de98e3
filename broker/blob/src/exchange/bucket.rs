//! Opens the object storage that the operator names with a URL, for backups.

use std::sync::Arc;

use ironhub_net::outbound::Outbound;
use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;

use super::azure::{AzureContainer, client, retries};
use super::url::ContainerUrl;

/// Opens `s3://BUCKET[/PATH]` with the credentials of the variables `AWS_*`, or a URL of Azure Blob Storage with a SAS
/// token. Returns the bucket or container, and the path in it. Makes no connection.
pub fn open_bucket(
    url: &str,
    outbound: &Outbound,
) -> anyhow::Result<(Arc<dyn ObjectStore>, String)> {
    let outbound = &outbound.to_any_address();
    if let Some(address) = url.strip_prefix("s3://") {
        let (bucket, path) = address.split_once('/').unwrap_or((address, ""));
        let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retries());
        return Ok((
            Arc::new(builder.with_http_connector(client(outbound)?).build()?),
            path.into(),
        ));
    }
    let (container, path) = split_container(url);
    let container = AzureContainer::open(&ContainerUrl::parse(&container)?, outbound)?;
    Ok((container.objects, path))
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
