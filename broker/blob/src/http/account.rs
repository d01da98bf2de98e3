//! Get Account Information, Get Blob Service Properties, Get Container ACL. Tools use them to check a connection and to
//! detect features. The answers are constant, because these settings cannot be changed.

use hyper::StatusCode;

use super::reply::{empty, xml_reply};
use super::upload::set_header;
use super::{Call, Reply, containers};
use crate::containers::ContainerName;
use crate::error::BlobError;

const SERVICE_PROPERTIES: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?><StorageServiceProperties>\
    <Logging><Version>1.0</Version><Read>false</Read><Write>false</Write><Delete>false</Delete>\
    <RetentionPolicy><Enabled>false</Enabled></RetentionPolicy></Logging>\
    <HourMetrics><Version>1.0</Version><Enabled>false</Enabled>\
    <RetentionPolicy><Enabled>false</Enabled></RetentionPolicy></HourMetrics>\
    <MinuteMetrics><Version>1.0</Version><Enabled>false</Enabled>\
    <RetentionPolicy><Enabled>false</Enabled></RetentionPolicy></MinuteMetrics>\
    <Cors /><DeleteRetentionPolicy><Enabled>false</Enabled></DeleteRetentionPolicy>\
    <StaticWebsite><Enabled>false</Enabled></StaticWebsite></StorageServiceProperties>";
const ACCESS_POLICIES: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?><SignedIdentifiers />";

/// `GET|HEAD {any path}?restype=account&comp=properties`.
pub(super) fn information() -> Reply {
    let mut reply = empty(StatusCode::OK);
    for (name, value) in [
        ("x-ms-sku-name", "Standard_LRS"),
        ("x-ms-account-kind", "StorageV2"),
        ("x-ms-is-hns-enabled", "false"),
    ] {
        set_header(reply.headers_mut(), name, value);
    }
    reply
}

/// `GET /?restype=service&comp=properties`.
pub(super) fn service_properties() -> Reply {
    xml_reply(SERVICE_PROPERTIES.into())
}

/// `GET|HEAD {container}?restype=container&comp=acl`.
pub(super) async fn access_policies(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let (properties, _) = containers::properties(call, name).await?.into_parts();
    let mut reply = xml_reply(ACCESS_POLICIES.into());
    reply.headers_mut().extend(properties.headers);
    Ok(reply)
}
