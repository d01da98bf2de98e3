//! User names, addresses and topics of provisioning. Checks that a response fits into a topic, and has the id of its request.

use ironhub_wire::provisioning::{REQUEST_ID_BYTES_MAX, RegistrationPath, RequestTopic};
use ironhub_wire::query_string;

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Some(path) = RegistrationPath::parse(text) {
        assert!(text.starts_with(path.id_scope) && !path.id.contains('/'));
    }
    if let Some(request) = RequestTopic::parse(text) {
        let response = request.response(429, Some(300));
        assert!(response.len() < REQUEST_ID_BYTES_MAX + 64);
        let query = response.split_once('?').map_or("", |(_, query)| query);
        assert_eq!(query_string::find(query, "$rid"), Some(request.rid));
    }
}
