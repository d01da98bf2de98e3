//! The lines of export files (service-protocols.md 2.5, 2.10).

use serde_json::{Value, json};

use crate::auth::SymmetricKeys;
use crate::device::{Authentication, DeviceIdentity, DeviceStatus, ModuleIdentity, Thumbprints};
use crate::registry::write_members;
use crate::twin::{Object, Twin};

/// The line of a device, without line break. A twin that was never changed is omitted. With `without_keys` the keys are
/// null, and an import creates new ones.
pub fn device_line(device: &DeviceIdentity, twin: Option<&Twin>, without_keys: bool) -> String {
    let mut line = Object::new();
    line.insert("id".into(), device.id.as_str().into());
    line.insert("eTag".into(), device.etag.as_str().into());
    line.insert("authentication".into(), authentication(&device.authentication, without_keys));
    add_twin(&mut line, twin);
    line.extend(write_members(device));
    Value::Object(line).to_string()
}

/// The line of a module, without line break. In a file it follows its device.
pub fn module_line(module: &ModuleIdentity, twin: Option<&Twin>, without_keys: bool) -> String {
    let mut line = Object::new();
    line.insert("id".into(), module.device.as_str().into());
    line.insert("moduleId".into(), module.id.as_str().into());
    line.insert("eTag".into(), module.etag.as_str().into());
    line.insert("authentication".into(), authentication(&module.authentication, without_keys));
    add_twin(&mut line, twin);
    line.insert("managedBy".into(), json!(module.managed_by));
    // Modules have no status, but the class `ExportImportDevice` of the C# SDK requires it.
    line.insert("status".into(), DeviceStatus::Enabled.as_str().into());
    line.insert("capabilities".into(), json!({"iotEdge": false}));
    Value::Object(line).to_string()
}

fn add_twin(line: &mut Object, twin: Option<&Twin>) {
    let Some(twin) = twin else { return };
    let mut view = twin.service_view();
    for (from, to) in [("etag", "twinETag"), ("tags", "tags"), ("properties", "properties")] {
        line.insert(to.into(), view.remove(from).unwrap_or_default());
    }
}

fn authentication(authentication: &Authentication, without_keys: bool) -> Value {
    let none = (None, None);
    let (keys, thumbprints) = match authentication {
        Authentication::Sas(SymmetricKeys { primary, secondary }) if !without_keys => {
            ((Some(primary), Some(secondary)), none)
        }
        Authentication::SelfSigned(Thumbprints { primary, secondary }) => {
            (none, (primary.as_ref(), secondary.as_ref()))
        }
        Authentication::Sas(_) | Authentication::CertificateAuthority | Authentication::None => {
            (none, none)
        }
    };
    json!({
        "symmetricKey": {"primaryKey": keys.0, "secondaryKey": keys.1},
        "x509Thumbprint": {
            "primaryThumbprint": thumbprints.0, "secondaryThumbprint": thumbprints.1,
        },
        "type": authentication.type_name(),
    })
}
