//! Decodes requests within limits, and encodes responses. The crate `kafka_protocol` defines the messages.

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use super::connection::CloseCause;

/// The supported requests and versions. Higher versions promise leader epochs or topic ids, which the hub does not have.
pub(super) const VERSIONS: &[(ApiKey, RangeInclusive<i16>)] = &[
    // Without it, librdkafka assumes an old record format and cannot read.
    (ApiKey::Produce, 3..=8),
    (ApiKey::Fetch, 4..=11),
    (ApiKey::ListOffsets, 1..=5),
    (ApiKey::Metadata, 0..=8),
    (ApiKey::OffsetCommit, 2..=7),
    (ApiKey::OffsetFetch, 1..=5),
    (ApiKey::FindCoordinator, 0..=2),
    (ApiKey::JoinGroup, 0..=5),
    (ApiKey::Heartbeat, 0..=3),
    (ApiKey::LeaveGroup, 0..=3),
    (ApiKey::SyncGroup, 0..=3),
    (ApiKey::DescribeGroups, 0..=4),
    (ApiKey::ListGroups, 0..=5),
    (ApiKey::SaslHandshake, 0..=1),
    (ApiKey::ApiVersions, 0..=3),
    (ApiKey::CreateTopics, 2..=4),
    (ApiKey::InitProducerId, 0..=1),
    (ApiKey::DescribeConfigs, 1..=3),
    (ApiKey::AlterConfigs, 0..=1),
    (ApiKey::SaslAuthenticate, 0..=1),
    (ApiKey::DeleteGroups, 0..=1),
    (ApiKey::IncrementalAlterConfigs, 0..=0),
    (ApiKey::OffsetDelete, 0..=0),
];

/// Numbers and lengths in one request. A fetch of all partitions of all logs of the largest hub has 56,000.
const FIELDS_MAX: usize = 60_000;

/// A request whose body is not decoded yet.
pub(super) struct Request {
    pub(super) key: ApiKey,
    pub(super) header: RequestHeader,
    body: Bytes,
}

impl Request {
    /// Refuses unsupported requests and versions, because their responses have no common field for an error. ApiVersions has one.
    pub(super) fn parse(frame: Bytes) -> Result<Self, CloseCause> {
        let mut start = BoundedInput::new(frame.clone());
        let header = RequestHeader::decode(&mut start, 1).map_err(CloseCause::invalid)?;
        let (number, version) = (header.request_api_key, header.request_api_version);
        match ApiKey::try_from(number) {
            Ok(key @ ApiKey::ApiVersions) => Ok(Self { key, header, body: Bytes::new() }),
            Ok(key) if is_supported(key, version) => {
                let mut input = BoundedInput::new(frame);
                RequestHeader::decode(&mut input, key.request_header_version(version))
                    .map_err(CloseCause::invalid)?;
                Ok(Self { key, header, body: input.bytes })
            }
            _ => Err(CloseCause::invalid(format!(
                "request {number} is not supported in version {version}"
            ))),
        }
    }

    pub(super) fn version(&self) -> i16 {
        self.header.request_api_version
    }

    /// The most memory that the decoded request can need, in bytes.
    pub(super) fn memory_max(&self) -> usize {
        /// The largest ratio: an empty name in a list of topics.
        const FIELD_BYTES: usize = 72;
        self.body.len() + (self.body.len() / 2).min(FIELDS_MAX) * FIELD_BYTES
    }

    pub(super) fn decode<T: Decodable>(&self) -> Result<T, CloseCause> {
        T::decode(&mut BoundedInput::new(self.body.clone()), self.version())
            .map_err(CloseCause::invalid)
    }

    /// Encodes the frame of the response.
    pub(super) fn respond(&self, response: impl Encodable) -> Result<Bytes, CloseCause> {
        self.encode(&response, self.version()).map_err(CloseCause::Encoding)
    }

    /// Answers ApiVersions. A newer client gets the layout of version 0, and then chooses another version (KIP-511).
    pub(super) fn respond_with_versions(&self) -> Result<Bytes, CloseCause> {
        let keys = VERSIONS.iter().map(|(key, versions)| {
            ApiVersion::default()
                .with_api_key(*key as i16)
                .with_min_version(*versions.start())
                .with_max_version(*versions.end())
        });
        let response = ApiVersionsResponse::default().with_api_keys(keys.collect());
        if is_supported(self.key, self.version()) {
            return self.respond(response);
        }
        self.encode(&response.with_error_code(ResponseError::UnsupportedVersion.code()), 0)
            .map_err(CloseCause::Encoding)
    }

    fn encode(&self, response: &impl Encodable, version: i16) -> anyhow::Result<Bytes> {
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        let header_version = self.key.response_header_version(version);
        let length = header.compute_size(header_version)? + response.compute_size(version)?;
        let mut frame = BytesMut::with_capacity(4 + length);
        frame.put_u32(length.try_into()?);
        header.encode(&mut frame, header_version)?;
        response.encode(&mut frame, version)?;
        Ok(frame.freeze())
    }
}

fn is_supported(key: ApiKey, version: i16) -> bool {
    VERSIONS.iter().any(|(known, versions)| *known == key && versions.contains(&version))
}

/// The error code of a result, or 0.
pub(super) fn code<T>(result: &Result<T, ResponseError>) -> i16 {
    result.as_ref().err().map_or(0, ResponseError::code)
}

pub(super) fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

/// Input that ends after [`FIELDS_MAX`] fields. The decoders reserve an element of up to 100 bytes for each byte that
/// [`Buf::remaining`] reports, so a frame of 1 MB could otherwise take 100 MB. Texts and bytes are not copied, and do not count.
pub(super) struct BoundedInput {
    bytes: Bytes,
    fields_left: usize,
}

impl BoundedInput {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { bytes, fields_left: FIELDS_MAX }
    }

    /// Continues with other bytes, within the same limit.
    pub(super) fn replace(&mut self, bytes: Bytes) {
        self.bytes = bytes;
    }
}

impl Buf for BoundedInput {
    fn remaining(&self) -> usize {
        self.bytes.len().min(self.fields_left)
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes[..self.remaining()]
    }

    fn advance(&mut self, count: usize) {
        self.fields_left = self.fields_left.saturating_sub(1);
        self.bytes.advance(count);
    }
}

impl ByteBuf for BoundedInput {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.get_bytes(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        self.bytes.try_get_bytes(size)
    }
}
