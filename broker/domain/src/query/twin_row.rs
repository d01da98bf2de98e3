//! The rows of `devices` and `devices.modules`. The values are those of the twin as services see it
//! (service-protocols.md 2.6).

use serde_json::{Value, json};

use super::datum::Datum;
use super::evaluate::Row;
use super::expression::Step;
use super::walk::walk_members;
use crate::device::{Authentication, DeviceIdentity, ModuleIdentity, Presence, Thumbprints};
use crate::time::UnixMs;
use crate::twin::{Metadata, Section, Twin};

/// The members of a row.
pub(super) const NAMES: [&str; 23] = [
    "deviceId",
    "moduleId",
    "status",
    "statusReason",
    "statusUpdateTime",
    "statusUpdatedTime",
    "connectionState",
    "connectionStateUpdatedTime",
    "lastActivityTime",
    "cloudToDeviceMessageCount",
    "authenticationType",
    "capabilities",
    "etag",
    "deviceEtag",
    "version",
    "modelId",
    "deviceScope",
    "parentScopes",
    "x509Thumbprint",
    "tags",
    "properties",
    "configurations",
    "trouble",
];

/// The members of these members that the hub defines.
pub(super) const INNER_NAMES: [(&str, &[&str]); 4] = [
    ("trouble", &["kind", "cause", "since", "address"]),
    ("capabilities", &["iotEdge"]),
    ("x509Thumbprint", &["primaryThumbprint", "secondaryThumbprint"]),
    ("properties", &["desired", "reported"]),
];

/// The row of a device or module. Times are strings in the format of [`UnixMs::registry_time`], so they are compared as
/// strings.
#[derive(Clone, Copy, Debug)]
pub struct TwinRow<'a> {
    /// The device. The rows of its modules contain its status and scopes, too.
    pub device: &'a DeviceIdentity,
    /// `None` for devices.
    pub module: Option<&'a ModuleIdentity>,
    pub presence: &'a Presence,
    /// `cloudToDeviceMessageCount`
    pub c2d_count: u64,
    pub twin: &'a Twin,
}

impl TwinRow<'_> {
    /// Whether rows have a member with this canonical name.
    pub fn has_member(name: &str) -> bool {
        NAMES.contains(&name)
    }
}

impl Row for TwinRow<'_> {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        self.find(path)
    }
}

impl<'a> TwinRow<'a> {
    /// Like [`Row::value`], but the value can outlive the row.
    pub fn find(&self, path: &[Step]) -> Option<Datum<'a>> {
        let (Step::Name(name), rest) = path.split_first()? else { return None };
        match (name.as_str(), rest) {
            ("tags", rest) => walk_members(&self.twin.tags, rest),
            ("properties", rest) => self.properties(rest),
            ("configurations", rest) => self.configuration(rest),
            ("capabilities", []) => Some(json!({ "iotEdge": self.device.iot_edge }).into()),
            ("capabilities", [Step::Name(name)]) if name == "iotEdge" => {
                Some(Datum::Bool(self.device.iot_edge))
            }
            ("x509Thumbprint", rest) => self.thumbprint(rest),
            ("parentScopes", rest) => self.parents(rest),
            ("trouble", rest) => self.trouble(rest),
            (name, []) => self.scalar(name),
            _ => None,
        }
    }

    fn scalar(&self, name: &str) -> Option<Datum<'a>> {
        let device = self.device;
        let presence = self.presence;
        Some(match name {
            "deviceId" => Datum::text(device.id.as_str()),
            "moduleId" => Datum::text(self.module?.id.as_str()),
            "status" => Datum::text(device.status.as_str()),
            "statusReason" => text_or_null(&device.status_reason),
            // Twins and identities have different names for this time. Azure IoT Explorer uses both.
            "statusUpdateTime" | "statusUpdatedTime" => {
                time_datum(device.status_updated.unwrap_or_default())
            }
            "connectionState" => {
                Datum::text(if presence.connected { "Connected" } else { "Disconnected" })
            }
            "connectionStateUpdatedTime" => time_datum(presence.connection_updated),
            "lastActivityTime" => time_datum(presence.last_activity),
            "cloudToDeviceMessageCount" => Datum::Number(self.c2d_count.into()),
            "authenticationType" => Datum::text(self.authentication().type_name()),
            "etag" => Datum::string(self.twin.etag()),
            "deviceEtag" => Datum::text(self.module.map_or(&device.etag, |module| &module.etag)),
            "version" => Datum::Number(self.twin.version.into()),
            "modelId" => Datum::text(presence.model_id.as_deref().unwrap_or_default()),
            "deviceScope" => Datum::text(device.device_scope.as_deref()?),
            _ => return None,
        })
    }

    fn trouble(&self, path: &[Step]) -> Option<Datum<'a>> {
        let trouble = self.presence.trouble.as_ref()?;
        let mut whole = json!({
            "kind": trouble.kind,
            "cause": trouble.cause,
            "since": trouble.since.registry_time(),
            "address": trouble.address,
        });
        match path {
            [] => Some(whole.into()),
            [Step::Name(name)] => Some(whole.get_mut(name)?.take().into()),
            _ => None,
        }
    }

    fn authentication(&self) -> &'a Authentication {
        self.module.map_or(&self.device.authentication, |module| &module.authentication)
    }

    fn thumbprint(&self, path: &[Step]) -> Option<Datum<'a>> {
        const NONE: &Thumbprints = &Thumbprints { primary: None, secondary: None };
        let thumbprints = match self.authentication() {
            Authentication::SelfSigned(thumbprints) => thumbprints,
            Authentication::Sas(_)
            | Authentication::CertificateAuthority
            | Authentication::None => NONE,
        };
        match path {
            [] => Some(
                json!({
                    "primaryThumbprint": thumbprints.primary,
                    "secondaryThumbprint": thumbprints.secondary,
                })
                .into(),
            ),
            [Step::Name(name)] if name == "primaryThumbprint" => {
                Some(text_or_null(&thumbprints.primary))
            }
            [Step::Name(name)] if name == "secondaryThumbprint" => {
                Some(text_or_null(&thumbprints.secondary))
            }
            _ => None,
        }
    }

    fn parents(&self, path: &[Step]) -> Option<Datum<'a>> {
        let scopes = &self.device.parent_scopes;
        match path {
            [] => (!scopes.is_empty()).then(|| json!(scopes).into()),
            [Step::Index(at)] => scopes.get(*at).map(|scope| Datum::text(scope)),
            _ => None,
        }
    }

    fn properties(&self, path: &[Step]) -> Option<Datum<'a>> {
        let Some((Step::Name(name), rest)) = path.split_first() else {
            let whole = self.twin.service_view().remove("properties");
            return whole.filter(|_| path.is_empty()).map(Datum::from);
        };
        match name.as_str() {
            "desired" => section_value(&self.twin.desired, rest),
            "reported" => section_value(&self.twin.reported, rest),
            _ => None,
        }
    }

    fn configuration(&self, path: &[Step]) -> Option<Datum<'a>> {
        let all = Some(&self.twin.assigned).filter(|all| !all.is_empty())?;
        match path {
            [] => Some(all.json().into()),
            [Step::Name(id)] => Some(json!({ "status": all.status(id)?.as_str() }).into()),
            [Step::Name(id), Step::Name(name)] if name.eq_ignore_ascii_case("status") => {
                all.status(id).map(|status| Datum::text(status.as_str()))
            }
            _ => None,
        }
    }
}

fn section_value<'a>(section: &'a Section, path: &[Step]) -> Option<Datum<'a>> {
    match path {
        [] => Some(Value::Object(section.service_view()).into()),
        [Step::Name(name)] if name == "$version" => Some(Datum::Number(section.version.into())),
        [Step::Name(name), rest @ ..] if name == "$metadata" => {
            metadata_value(&section.metadata, rest)
        }
        path => walk_members(&section.values, path),
    }
}

fn metadata_value<'a>(metadata: &'a Metadata, path: &[Step]) -> Option<Datum<'a>> {
    match path {
        [] => Some(Value::Object(metadata.to_json()).into()),
        [Step::Name(name)] if name == "$lastUpdated" => {
            Some(Datum::string(metadata.stamp.updated.iso8601()))
        }
        [Step::Name(name)] if name == "$lastUpdatedVersion" => {
            metadata.stamp.version.map(|version| Datum::Number(version.into()))
        }
        [Step::Name(name), rest @ ..] => metadata_value(metadata.members.get(name)?, rest),
        [Step::Index(_), ..] => None,
    }
}

fn time_datum(time: UnixMs) -> Datum<'static> {
    Datum::string(time.registry_time())
}

fn text_or_null(text: &Option<String>) -> Datum<'_> {
    text.as_deref().map_or(Datum::Null, Datum::text)
}
