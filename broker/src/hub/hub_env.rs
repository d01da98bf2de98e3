//! Writes `hub.env`, the file with the connection strings of the hub.

use std::fs;
use std::path::Path;

use anyhow::Context;
use ironhub_domain::auth::{PolicySet, connection_host};

use crate::blob::ConnectionStrings;
use crate::client::atomic_file::write_secret;

/// Writes `hub.env` with the connection strings for services and for the command line. `storage` contains those of the
/// hub's own storage.
pub(super) fn write_hub_env(
    dir: &Path,
    hostname: &str,
    entity: &str,
    policies: &PolicySet,
    storage: &ConnectionStrings,
) -> anyhow::Result<()> {
    let hostname = connection_host(hostname);
    let owner = policies.get("iothubowner").context("the hub has no policy named iothubowner")?;
    let key = &owner.keys.primary;
    let mut text = format!(
        "IRONHUB_SERVICE_CONNECTION_STRING=HostName={hostname};SharedAccessKeyName=iothubowner;SharedAccessKey={key}\n\
         IRONHUB_EVENTHUB_CONNECTION_STRING=Endpoint=sb://{hostname}/;SharedAccessKeyName=iothubowner;\
         SharedAccessKey={key};EntityPath={entity}\n\
         IRONHUB_STORAGE_CONNECTION_STRING={}\n\
         IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING={}\n",
        storage.signature, storage.account_key
    );
    for name in ["service", "device", "registryRead", "registryReadWrite"] {
        // The user may have deleted a default policy.
        let Some(policy) = policies.get(name) else { continue };
        let variable = name.to_ascii_uppercase();
        let key = &policy.keys.primary;
        text.push_str(&format!(
            "IRONHUB_POLICY_{variable}_CONNECTION_STRING=HostName={hostname};SharedAccessKeyName={name};\
             SharedAccessKey={key}\n"
        ));
    }
    let path = dir.join("hub.env");
    if fs::read_to_string(&path).is_ok_and(|current| current == text) {
        return Ok(());
    }
    write_secret(&path, text.as_bytes())
}
