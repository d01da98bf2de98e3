//! `ironhub device sas`: creates a token, so that a program can connect as a device or module without its key.

use std::time::Duration;

use clap::Args;
use ironhub_api::replies::identities::{Credentials, Identity};
use ironhub_client::Target;
use ironhub_client::sas::{KeyForm, token};

use crate::CommandError;
use crate::connection::{ConnectionArgs, HubConnection};
use crate::duration::{expiry, parse_lifetime};
use crate::output::{label, println};
use crate::policy::signing_key;

pub(super) const EXAMPLES: &str = "\
Give a program access as the device for one day, without the key:
  ironhub device sas dev1 --ttl 24h

Sign a token with the secondary key of a module, or with the key of a policy with DeviceConnect:
  ironhub device sas dev1 --module camera --secondary
  ironhub device sas dev1 --policy device

A token is no longer valid when the key that signed it is replaced.";

#[derive(Clone, Debug, Args)]
pub struct SasArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub id: String,
    /// Module id
    #[arg(long, value_name = "NAME")]
    pub module: Option<String>,
    /// Validity, such as 15m, 12h or 30d
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_lifetime)]
    pub ttl: Duration,
    /// Sign with the key of this shared access policy instead of the device key
    #[arg(long, value_name = "NAME")]
    pub policy: Option<String>,
    /// Sign with the secondary key
    #[arg(long)]
    pub secondary: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(super) async fn sas(args: &SasArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let rest = hub.rest();
    let identity: Identity =
        rest.identity(Target { device: &args.id, module: args.module.as_deref() }).await?;
    let key = match &args.policy {
        Some(policy) => signing_key(rest.policy(policy).await?, args.secondary),
        None => own_key(&identity.authentication, args.secondary)?,
    };
    let resource = resource(&hub.service.host, &args.id, args.module.as_deref());
    let policy = args.policy.as_deref().unwrap_or_default();
    println(&token(&resource, policy, &key, KeyForm::Decoded, expiry(args.ttl))?)
}

fn own_key(credentials: &Credentials, is_secondary: bool) -> Result<String, CommandError> {
    credentials.key(is_secondary).map(Into::into).ok_or_else(|| {
        let kind = label(credentials.kind);
        CommandError::Refused(format!(
            "identity has no keys (authentication type {kind}): sign with a policy, using --policy"
        ))
    })
}

/// Returns the scope of the token (device-protocols.md 1.2).
fn resource(host: &str, device: &str, module: Option<&str>) -> String {
    match module {
        Some(module) => format!("{host}/devices/{device}/modules/{module}"),
        None => format!("{host}/devices/{device}"),
    }
}

#[cfg(test)]
mod tests {
    use ironhub_api::replies::identities::AuthenticationType;

    use super::*;

    #[test]
    fn a_token_is_valid_only_for_its_identity() {
        assert_eq!(resource("h", "d#1", None), "h/devices/d#1");
        assert_eq!(resource("h", "d", Some("m")), "h/devices/d/modules/m");
    }

    #[test]
    fn an_identity_without_keys_cannot_sign() {
        let mut sas = Credentials::default();
        sas.symmetric_key.primary_key = Some("a2s=".into());
        assert_eq!(own_key(&sas, false).ok().as_deref(), Some("a2s="));
        let certificate =
            Credentials { kind: AuthenticationType::SelfSigned, ..Default::default() };
        let refused = own_key(&certificate, false).err().map(|error| error.to_string());
        assert!(refused.is_some_and(|why| why.contains("selfSigned")));
    }
}
