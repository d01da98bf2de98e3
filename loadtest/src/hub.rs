//! The listeners of a hub, and the credentials for each of them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hmac::{Hmac, Mac as _};
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use crate::gateway_api::GatewayLogin;
use crate::plan::{Auth, Plan, Protocol, Scenario};
use crate::sas::{self, ConnectionString};
use crate::service::Service;
use crate::target::{self, AccessArgs, Fleet, Identity, Target, TlsTarget};

const EVENTS_VARIABLE: &str = "IRONHUB_EVENTHUB_CONNECTION_STRING";
pub const GATEWAY_VARIABLE: &str = "IRONHUB_GATEWAY";
pub const GATEWAY_PORT: u16 = 7443;
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The PKCS #8 encoding of an Ed25519 key, without its 32 bytes (RFC 8410, section 10.3).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Hub")]
pub struct HubArgs {
    #[command(flatten)]
    pub access: AccessArgs,
    /// Connection string of the Event Hubs-compatible endpoint, for consumers [default: from --data-dir]
    #[arg(long, value_name = "STRING", env = EVENTS_VARIABLE, hide_env_values = true)]
    pub eventhub_connection_string: Option<String>,
    /// Connection string of a policy with the permission GatewayConnect, for the protocol gateway
    #[arg(long, value_name = "STRING", env = GATEWAY_VARIABLE, hide_env_values = true)]
    pub gateway_connection_string: Option<String>,
    /// Port for mqtt-tcp
    #[arg(long, default_value_t = 1883, value_name = "PORT")]
    pub mqtt_port: u16,
    /// Port for mqtt
    #[arg(long, default_value_t = 8883, value_name = "PORT")]
    pub mqtts_port: u16,
    /// Port for amqp
    #[arg(long, default_value_t = 5671, value_name = "PORT")]
    pub amqps_port: u16,
    /// Port for https, mqtt-ws, amqp-ws and the service API
    #[arg(long, default_value_t = 443, value_name = "PORT")]
    pub https_port: u16,
    /// Addresses for gateway, separated by commas [default: --host]
    #[arg(long, value_delimiter = ',', value_name = "HOST")]
    pub gateway_host: Vec<String>,

    /// Port for gateway
    #[arg(long, default_value_t = GATEWAY_PORT, value_name = "PORT")]
    pub gateway_port: u16,
}

pub struct Hub {
    args: HubArgs,
    fleet: Fleet,
    /// The port is 0 if `--host` has none.
    hosts: Vec<SocketAddr>,
    /// The protocol to which the ports of `hosts` belong.
    protocol: Protocol,
    /// `None` if the plan needs no TLS.
    tls: Option<TlsTarget>,
}

/// Everything that a device needs to connect.
pub struct Credentials {
    pub target: Target,
    /// The password is empty if the device has a certificate.
    pub identity: Identity,
    /// SHA-256 of the certificate.
    pub thumbprint: Option<String>,
}

impl Hub {
    pub fn new(args: &HubArgs, plan: &Plan, create: bool) -> anyhow::Result<Self> {
        let fleet = args.access.fleet(plan.first_device(plan.loads.len()))?;
        let protocol = plan.loads[0].protocol;
        let mut hosts = Vec::new();
        for host in &args.access.host {
            let address = target::resolve(host, 0)?;
            ensure!(
                address.port() == 0 || plan.loads.iter().all(|load| load.protocol == protocol),
                "--host {host} must not have a port if the loads have several protocols; use --mqtts-port, --amqps-port and --https-port"
            );
            hosts.push(address);
        }
        let mut needs_tls = create;
        for load in &plan.loads {
            let needs_policy = load.auth == Auth::X509 || load.scenario.uses_service();
            ensure!(
                !needs_policy || fleet.policy_key().is_some(),
                "load \"{}\" requires a policy; use --data-dir or --policy-connection-string",
                load.name
            );
            needs_tls |= load.protocol != Protocol::MqttTcp || load.scenario.uses_service();
        }
        let tls = needs_tls.then(|| args.access.tls_target(&fleet)).transpose()?;
        let hub = Self { args: args.clone(), fleet, hosts, protocol, tls };
        if plan.loads.iter().any(|load| load.protocol == Protocol::Gateway) {
            hub.gateway()?;
        }
        Ok(hub)
    }

    pub fn name(&self) -> &str {
        self.fleet.hub_name().unwrap_or("localhost")
    }

    pub fn target(&self, protocol: Protocol) -> Target {
        let port = match protocol {
            Protocol::MqttTcp => self.args.mqtt_port,
            Protocol::Mqtt => self.args.mqtts_port,
            Protocol::Amqp => self.args.amqps_port,
            Protocol::MqttWs | Protocol::AmqpWs | Protocol::Https => self.args.https_port,
            Protocol::Gateway => self.args.gateway_port,
        };
        let addresses = self.hosts.iter().map(|host| {
            let has_port = host.port() != 0 && protocol == self.protocol;
            if has_port { *host } else { SocketAddr::new(host.ip(), port) }
        });
        Target {
            addresses: addresses.collect(),
            tls: self.tls.clone().filter(|_| protocol != Protocol::MqttTcp),
            websocket: matches!(protocol, Protocol::MqttWs | Protocol::AmqpWs),
        }
    }

    pub fn service(&self) -> anyhow::Result<Service> {
        Ok(Service::with_policy(self.target(Protocol::Https), &self.fleet)?)
    }

    /// The versions of the nodes. `None` if the hub does not tell them.
    pub async fn fetch_version(&self) -> Option<String> {
        let service = self.service().ok().filter(|_| self.tls.is_some())?;
        let get = async |path| {
            timeout(VERSION_TIMEOUT, service.request("GET", path, "")).await.ok()?.ok()
        };
        // Only a policy with all permissions may list the nodes.
        let Some(cluster) = get("/cluster").await else {
            return Some(get("/openapi.json").await?["info"]["version"].as_str()?.to_owned());
        };
        let versions = BTreeSet::from_iter(
            cluster["nodes"].as_array()?.iter().filter_map(|node| node["version"].as_str()),
        );
        Some(Vec::from_iter(versions).join(" and "))
    }

    pub fn service_token(&self) -> anyhow::Result<String> {
        Ok(self.fleet.registry_login(sas::expiry_from_now())?.1)
    }

    pub fn gateway(&self) -> anyhow::Result<GatewayLogin> {
        let text = self.args.gateway_connection_string.as_deref();
        let text =
            text.with_context(|| format!("the protocol gateway requires {GATEWAY_VARIABLE}"))?;
        let token =
            target::policy_token("--gateway-connection-string", text, sas::expiry_from_now())?;
        let mut target = self.target(Protocol::Gateway);
        if !self.args.gateway_host.is_empty() {
            let addresses = self
                .args
                .gateway_host
                .iter()
                .map(|host| target::resolve(host, self.args.gateway_port));
            target.addresses = addresses.collect::<Result<_, _>>()?;
        }
        Ok(GatewayLogin { target, token })
    }

    /// Returns the name of the event hub, its audience, and a token for it.
    pub fn events_login(&self, endpoint: Option<&str>) -> anyhow::Result<(String, String, String)> {
        let text = match (&self.args.access.data_dir, &self.args.eventhub_connection_string) {
            (Some(directory), _) => target::read_hub_env(directory, EVENTS_VARIABLE)?,
            (None, text) => text
                .clone()
                .with_context(|| format!("consumers require --data-dir or {EVENTS_VARIABLE}"))?,
        };
        let parsed = ConnectionString::parse(&text.replace("Endpoint=sb://", "HostName="));
        let parsed = parsed.context(EVENTS_VARIABLE)?;
        let name = endpoint.or(text.split(';').find_map(|part| part.strip_prefix("EntityPath=")));
        let name = name.with_context(|| format!("{EVENTS_VARIABLE}: EntityPath is missing"))?;
        let audience = format!("sb://{}/{name}", parsed.host.trim_end_matches('/'));
        let expiry = sas::expiry_from_now();
        // Event Hubs signs with the text of the key (service-protocols.md 1.2).
        let key = text.split(';').find_map(|part| part.strip_prefix("SharedAccessKey="));
        let key = key.unwrap_or_default().as_bytes();
        let token = sas::token(key, &audience, parsed.policy.as_deref(), expiry);
        Ok((name.to_owned(), audience, token))
    }

    pub fn credentials(
        &self,
        index: usize,
        protocol: Protocol,
        auth: Auth,
    ) -> anyhow::Result<Credentials> {
        let mut target = self.target(protocol);
        let (Auth::X509, Some(tls), Some(key)) = (auth, &mut target.tls, self.fleet.policy_key())
        else {
            let identity = self.fleet.identity(index, sas::expiry_from_now());
            return Ok(Credentials { target, identity, thumbprint: None });
        };
        // A device has either keys or a certificate, so these devices need other ids.
        let client_id = format!("{}-x509", self.fleet.id(index));
        let certificate = derive_certificate(key, &client_id)?;
        let thumbprint = Some(hex::encode_upper(Sha256::digest(certificate.end_entity_cert()?)));
        let mut config = rustls::ClientConfig::clone(tls.connector.config());
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
        tls.connector = Arc::new(config).into();
        let user_name = format!("{}/{client_id}/?api-version={}", self.name(), target::API_VERSION);
        let identity = Identity { client_id, login: Some((user_name, String::new())) };
        Ok(Credentials { target, identity, thumbprint })
    }
}

impl Scenario {
    /// Whether a service starts the operations.
    pub fn uses_service(self) -> bool {
        matches!(self, Self::TwinDesired | Self::C2d | Self::Methods)
    }
}

/// Derives a self-signed certificate from the key of the policy. Ed25519 signatures are deterministic, so a device has
/// the same thumbprint in each run and on each agent, and no keys need to be stored.
fn derive_certificate(policy_key: &[u8], id: &str) -> anyhow::Result<CertifiedKey> {
    let mac = Hmac::<Sha256>::new_from_slice(policy_key)?;
    let seed = mac.chain_update("ironhub-loadtest certificate ").chain_update(id).finalize();
    let key = PrivatePkcs8KeyDer::from([ED25519_PREFIX, &seed.into_bytes()].concat());
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ED25519)?;
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, id);
    let chain = vec![parameters.self_signed(&pair)?.der().clone()];
    Ok(CertifiedKey::new(chain, rustls::crypto::ring::sign::any_eddsa_type(&key)?))
}
