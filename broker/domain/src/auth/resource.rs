//! The scope of a token: a path that includes everything below it.

use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;

use crate::HubError;
use crate::auth::percent;
use crate::ids::DeviceId;

/// A scope of the form `{host}/{segment}/{segment}…`.
///
/// Device ids can contain all characters that have a special meaning in URLs, and SDKs encode them differently
/// (device-protocols.md 1.3). For example, `a%23b` is the id `a%23b` if Python signed it, but the id `a#b` if C# or
/// Java did. This type therefore keeps ids as they were signed, and [`Resource::covers`] compares them with the
/// registered ids.
#[derive(Clone, PartialEq, Eq)]
pub struct Resource {
    /// Lower case, without port.
    host: String,
    segments: Vec<String>,
}

/// The set of ids in which an id is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdSpace<'a> {
    Devices,
    Modules(&'a str),
    Configurations,
}

/// The registered ids. They are needed if a scope does not exactly match one id.
pub trait RegisteredIds {
    /// Whether another id than `except` is registered in `space` that equals `text` without letter case.
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError>;
}

/// Assumes that no other ids exist. For tokens that were signed with the key of a device, which are not valid for other
/// devices, and for a first check before the actor of the device checks the token.
pub struct AnyId;

impl RegisteredIds for AnyId {
    fn has_other(&self, _: IdSpace<'_>, _: &str, _: &str) -> Result<bool, HubError> {
        Ok(false)
    }
}

/// The result of a search for other identities that the scope of one token could mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SimilarIds {
    /// There was no search. A check that needs one fails with `Busy`.
    #[default]
    Unknown,
    Absent,
    Present,
}

impl RegisteredIds for SimilarIds {
    fn has_other(&self, _: IdSpace<'_>, _: &str, _: &str) -> Result<bool, HubError> {
        if *self == Self::Unknown { Err(HubError::Busy) } else { Ok(*self == Self::Present) }
    }
}

impl Resource {
    /// Parses the field `sr` of a token: an optional URL scheme (`sb://`, `amqps://`, `https://`), the host with an
    /// optional port, and the path. A `/`, `api-version=…` or query at the end is ignored if it cannot be part of an
    /// id.
    pub fn parse(sr_raw: &str) -> Self {
        let once = percent::decode(sr_raw);
        let twice = percent::decode(&once);
        // Ids contain no slashes. So the first form with slashes is the one in which ids are as they were signed.
        let text = [sr_raw, &*once].into_iter().find(|text| strip_scheme(text).contains('/'));
        let text = text.unwrap_or(&*twice);
        let (authority, path) =
            strip_scheme(text).split_once('/').unwrap_or((strip_scheme(text), ""));
        let mut segments: Vec<String> =
            path.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect();
        let last = segments.len().wrapping_sub(1);
        if !segments.is_empty() && id_space(&segments, last).is_none() {
            let text = &mut segments[last];
            text.truncate(text.find('?').unwrap_or(text.len()));
            if text.is_empty() || text.to_ascii_lowercase().starts_with("api-version=") {
                segments.pop();
            }
        }
        Self { host: parse_host(authority), segments }
    }

    /// The segments of the path. Ids are as they were signed, see [`id_readings`].
    pub fn segments(&self) -> &[String] {
        &self.segments
    }

    /// Whether the scope is for `host`, see [`is_same_host`].
    pub fn is_on(&self, host: &str) -> bool {
        is_same_host(&self.host, host)
    }

    /// Whether this scope covers `path`. Only whole segments count: `/devices/dev1` covers `/devices/dev1/messages`,
    /// but not `/devices/dev10`.
    ///
    /// If an id in the scope differs from the path in letter case or encoding, the scope covers it only if no other
    /// registered id matches the scope.
    pub fn covers(&self, path: &[&str], registered: &dyn RegisteredIds) -> Result<bool, HubError> {
        if self.segments.len() > path.len() {
            return Ok(false);
        }
        // Compare words first, because this needs no registry access.
        let mut ids = Vec::new();
        for (at, (own, wanted)) in self.segments.iter().zip(path).enumerate() {
            match id_space(path, at) {
                Some(space) => ids.push((space, own, *wanted)),
                None if is_word(own, wanted) => {}
                None => return Ok(false),
            }
        }
        if !ids
            .iter()
            .all(|(_, own, wanted)| id_readings(own).any(|id| id.eq_ignore_ascii_case(wanted)))
        {
            return Ok(false);
        }
        for (space, own, wanted) in ids {
            for reading in id_readings(own) {
                if reading != wanted && registered.has_other(space, &reading, wanted)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// The ids that a segment can mean: the text itself, and the text decoded once or twice if it is a valid id. The REST
/// requests of `$edgeHub` have ids that were encoded twice (edge.md 3).
pub fn id_readings(segment: &str) -> impl Iterator<Item = Cow<'_, str>> {
    // The text that was encoded twice can be longer than an id, so only the results are checked.
    let decoded = std::iter::successors(decode_id(segment), |text| decode_id(text)).take(2);
    let decoded = decoded.filter(|id| DeviceId::new(id).is_ok()).map(Cow::Owned);
    std::iter::once(Cow::Borrowed(segment)).chain(decoded)
}

fn decode_id(text: &str) -> Option<String> {
    is_encoded(text).then(|| percent::decode(text).into_owned())
}

/// Whether this can be the output of an encoder, which escapes `%`, `#` and `?`, but not letters, digits and `-._`.
fn is_encoded(text: &str) -> bool {
    text.contains('%') && !text.contains(['#', '?']) && text.split('%').skip(1).all(is_escape)
}

/// Whether the text after a `%` starts with the code of a character that encoders escape.
fn is_escape(text: &str) -> bool {
    let digits = text.get(..2).filter(|digits| digits.bytes().all(|d| d.is_ascii_hexdigit()));
    let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
    byte.is_some_and(|byte| !byte.is_ascii_alphanumeric() && !b"-._".contains(&byte))
}

/// The type of the id at this position of a path, if there is one: `devices/{id}/modules/{id}`,
/// `twins/{id}/modules/{id}`, `digitaltwins/{id}`, `configurations/{id}` (service-protocols.md 2.3).
fn id_space<'a, S: AsRef<str>>(path: &'a [S], at: usize) -> Option<IdSpace<'a>> {
    match at {
        1 if is_one_of(&path[0], &["devices", "twins", "digitaltwins"]) => Some(IdSpace::Devices),
        1 if is_one_of(&path[0], &["configurations"]) => Some(IdSpace::Configurations),
        3 if is_one_of(&path[0], &["devices", "twins"]) && is_one_of(&path[2], &["modules"]) => {
            Some(IdSpace::Modules(path[1].as_ref()))
        }
        _ => None,
    }
}

fn is_one_of(segment: &impl AsRef<str>, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(segment.as_ref()))
}

fn is_word(own: &str, wanted: &str) -> bool {
    own.eq_ignore_ascii_case(wanted) || percent::decode(own).eq_ignore_ascii_case(wanted)
}

fn strip_scheme(text: &str) -> &str {
    text.split_once("://").map_or(text, |(_, rest)| rest)
}

/// Further names of the hub, in lower case.
static FURTHER_NAMES: OnceLock<Vec<String>> = OnceLock::new();

/// Accepts tokens and logins for these names of the hub, too. Only the first call has an effect.
pub fn accept_names(names: &[String]) {
    let _ = FURTHER_NAMES.set(names.iter().map(|name| name.to_ascii_lowercase()).collect());
}

/// The names of [`accept_names`].
pub fn further_names() -> &'static [String] {
    FURTHER_NAMES.get().map_or(&[], Vec::as_slice)
}

/// Whether `one` is a name of the hub `other`. Letter case and port are ignored.
///
/// `127.0.0.1` equals `localhost`: the connection strings of a hub named `localhost` contain the address, because
/// several SDKs do not accept a host name without a dot.
pub fn is_same_host(one: &str, other: &str) -> bool {
    canonical_host(one) == canonical_host(other) || further_names().contains(&parse_host(one))
}

/// Returns the host name for connection strings. The C, Java and .NET SDKs do not accept names without a dot.
pub fn connection_host(hostname: &str) -> &str {
    if hostname.eq_ignore_ascii_case("localhost") { "127.0.0.1" } else { hostname }
}

fn canonical_host(authority: &str) -> String {
    let host = parse_host(authority);
    if host == "127.0.0.1" { "localhost".to_owned() } else { host }
}

/// In lower case and without the port, which some clients include in the signed text.
fn parse_host(authority: &str) -> String {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    host.to_ascii_lowercase()
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        self.segments.iter().try_for_each(|segment| write!(f, "/{segment}"))
    }
}

impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Resource({self})")
    }
}
