//! Query strings of URLs, MQTT topics and MQTT user names.
//!
//! Names and values are not decoded. `form_urlencoded` does not fit, because it turns `+` into a space, and ids and
//! tokens contain plus signs.

/// Returns the names and values, in their order. Skips parameters without `=`.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter_map(|pair| pair.split_once('='))
}

/// Returns the first value of a parameter. The name is case-insensitive.
pub fn find<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    pairs(query).find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}
