//! Parses changes of twins. If a key occurs twice, the last one is used.

use serde_json::Value;

use crate::error::{HubError, invalid, refuse};
use crate::json::{self, ValueFields};
use crate::limits::TWIN_JSON_BYTES_MAX;
use crate::twin::check::check;
use crate::twin::document::Object;
use crate::twin::update::{SectionChange, TwinUpdate};

/// Members that the hub adds to a section. They are ignored in requests, because services may read a twin, change it
/// and send it back (service-protocols.md 2.6).
const READ_ONLY: [&str; 2] = ["$metadata", "$version"];

impl TwinUpdate {
    /// Parses the body of a PATCH. `tags` and `properties.desired` are merge patches, other members are ignored. A
    /// section that is null becomes empty, as in Azure IoT Hub.
    pub fn parse_patch(body: &[u8]) -> Result<Self, HubError> {
        Self::parse(body, SectionChange::Patch)
    }

    /// Parses the body of a PUT. `tags` and `properties.desired` replace the whole sections. A missing section stays
    /// unchanged.
    pub fn parse_replace(body: &[u8]) -> Result<Self, HubError> {
        Self::parse(body, SectionChange::Replace)
    }

    fn parse(body: &[u8], change: fn(Object) -> SectionChange) -> Result<Self, HubError> {
        let mut twin = read(body, TWIN_JSON_BYTES_MAX)?;
        normalize_section_names(&mut twin);
        // Clients send whole twins back, so unknown members are normal. These ones are misplaced properties.
        let fields = ValueFields::new(&twin);
        if fields.has("desired") {
            return refuse("desired must be a member of properties");
        }
        fields.child("properties")?.named("properties").allow_only(&["desired", "reported"])?;
        let desired = twin.get("properties").and_then(|properties| properties.get("desired"));
        let [no_tags, no_desired] = [twin.get("tags"), desired].map(|s| s == Some(&Value::Null));
        let mut update = Self::take(&mut twin, change)?;
        if no_tags {
            update.tags = Some(SectionChange::Replace(Object::new()));
        }
        if no_desired {
            update.desired = Some(SectionChange::Replace(Object::new()));
        }
        Ok(update)
    }

    /// Takes `tags` and `properties.desired` out of an object that can have other members. Ignores a section that is
    /// null, because lines of an import contain null for missing sections.
    pub(crate) fn take(
        twin: &mut Object,
        change: fn(Object) -> SectionChange,
    ) -> Result<Self, HubError> {
        normalize_section_names(twin);
        ValueFields::new(twin).check_spelling(&["tags", "properties.desired"])?;
        let tags = take_section(twin, "tags", "tags")?;
        let desired = take_properties(twin, "desired", "properties.desired")?;
        Ok(Self { tags: tags.map(change), desired: desired.map(change) })
    }
}

/// Section names in requests are case-insensitive. Names of properties are not.
fn normalize_section_names(twin: &mut Object) {
    json::normalize_names(twin, &["tags", "properties"]);
    if let Some(Value::Object(properties)) = twin.get_mut("properties") {
        json::normalize_names(properties, &["desired", "reported"]);
    }
}

/// Reads `properties.desired.$version` of a twin from another hub. Ignores a number that JSON clients cannot represent.
pub(crate) fn read_desired_version(twin: &Object) -> Option<u64> {
    const VERSION_MAX: u64 = 1 << 52;
    let desired = ValueFields::new(twin).child("properties").ok()?.child("desired").ok()?;
    desired.value("$version")?.as_u64().filter(|version| *version <= VERSION_MAX)
}

/// Takes `properties.reported` out of an object.
pub(crate) fn take_reported(twin: &mut Object) -> Result<Option<Object>, HubError> {
    take_properties(twin, "reported", "properties.reported")
}

/// Like [`take_section`], for a member of `properties`.
fn take_properties(
    twin: &mut Object,
    member: &str,
    name: &str,
) -> Result<Option<Object>, HubError> {
    match twin.get_mut("properties") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Object(properties)) => take_section(properties, member, name),
        Some(_) => refuse("properties must be an object"),
    }
}

/// Takes a section out of an object, removes the members that only the hub sets, and checks the rest.
fn take_section(object: &mut Object, member: &str, name: &str) -> Result<Option<Object>, HubError> {
    let mut section = match object.remove(member) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Object(section)) => section,
        Some(_) => return refuse(format!("{name} must be an object")),
    };
    READ_ONLY.iter().for_each(|key| drop(section.remove(*key)));
    check(name, &section)?;
    Ok(Some(section))
}

/// Parses a patch of the reported properties from a device. Ignores `$version`, which some tools send
/// (device-protocols.md 7.3).
pub fn parse_reported(body: &[u8]) -> Result<Object, HubError> {
    let mut patch = read(body, TWIN_JSON_BYTES_MAX)?;
    patch.remove("$version");
    check("properties.reported", &patch)?;
    Ok(patch)
}

/// Parses a JSON object. Refuses a text that needs too much memory for its size limit, and deeply nested values.
pub(crate) fn read(body: &[u8], bytes_max: usize) -> Result<Object, HubError> {
    json::check_length(body, bytes_max)?;
    json::memory::check_text(body, bytes_max)?;
    let (value, has_wide_integer) =
        json::read(body, |text| Ok((serde_json::from_slice(text)?, has_wide_integer(text))))
            .map_err(|error| invalid(format!("the body must be valid JSON: {error}")))?;
    match value {
        Value::Object(_) if has_wide_integer => refuse("integer too large"),
        Value::Object(object) => Ok(object),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            refuse("the body must be a JSON object")
        }
    }
}

/// Whether the JSON text contains an integer with more than 64 bits. The parser converts such integers to doubles,
/// which could be within the allowed range.
fn has_wide_integer(json: &[u8]) -> bool {
    /// The length of the longest 64-bit integer.
    const DIGITS_MAX: usize = 19;
    let mut in_text = false;
    let mut escaped = false;
    let mut digits = 0;
    let mut is_integer = true;
    for &byte in json {
        if in_text {
            in_text = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
            continue;
        }
        match byte {
            b'0'..=b'9' => digits += 1,
            b'.' | b'e' | b'E' if digits > 0 => is_integer = false,
            b'+' | b'-' => {}
            _ if is_integer && digits > DIGITS_MAX => return true,
            _ => {
                (digits, is_integer) = (0, true);
                in_text = byte == b'"';
            }
        }
    }
    false
}
