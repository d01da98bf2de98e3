//! Sign-in with OpenID Connect: the authorization code flow with PKCE (OpenID Connect Core 1.0 section 3.1, RFC 7636).
//!
//! The secrets of a sign-in are in a cookie of the browser, so it can return to any node.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use http::request::Parts;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, Uri};
use ironhub_console::{HOME, find_cookie};
use ironhub_domain::auth::Policy;
use ironhub_domain::console::{ConsoleSession, OidcSettings, Person};
use ironhub_domain::time::UnixMs;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

use super::{begin_session, id_token, redirect, with_cookie};
use crate::client::http::HttpClient;
use crate::client::percent::encode;
use crate::clock;
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::Reply;
use crate::frontends::http::service::request::parameter;
use crate::outbound::Outbound;

const LOGIN_COOKIE: &str = "__Host-ironhub-login";
/// Tells the page why the sign-in has failed. Unlike an address, a cookie cannot come from a stranger's link.
const ERROR_COOKIE: &str = "__Host-ironhub-error";
/// Time for a person to sign in at the provider.
const LOGIN_SECONDS: u64 = 600;
/// Time limit for a request to the provider.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// Time for which the description of the provider is used. Everybody can begin a sign-in, but cannot make the hub ask more often.
const DISCOVERY_TIME: Duration = Duration::from_secs(10);
/// Maximum number of sign-ins that a node completes at the same time.
const EXCHANGES_MAX: usize = 64;
/// Delay of the response to a refused code.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Limits that keep the cookies below the size of a request head.
const TEXT_CHARS_MAX: usize = 200;
const ADDRESS_BYTES_MAX: usize = 1024;
/// OpenID Connect Core 1.0 section 2.
const SUBJECT_BYTES_MAX: usize = 255;

/// The description of a provider (OpenID Connect Discovery 1.0 section 3).
#[derive(Clone, Deserialize)]
struct Description {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
}

/// The response of the token endpoint (OpenID Connect Core 1.0 section 3.1.3.3).
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// The issuer, and the result and time of the last request for its description.
type Discovery = (String, Result<Description, String>, Instant);

/// This node's access to the provider that the settings name.
pub struct Provider {
    http: HttpClient<Outbound>,
    client_secret: Option<String>,
    discovery: Mutex<Option<Discovery>>,
    /// Everybody can send invented codes. Each address has one of these locks, so that it delays few others.
    turns: [Mutex<()>; EXCHANGES_MAX],
    hasher: RandomState,
}

impl Default for Provider {
    fn default() -> Self {
        Self::new(Outbound::default(), None)
    }
}

/// `GET /console/login?next=PATH`: sends the browser to the provider.
pub(super) async fn begin(head: &Parts, context: &HttpContext) -> Reply {
    let start = async {
        let settings = context.settings.load_full();
        let oidc = &settings.oidc;
        let endpoint = context.provider.discover(oidc).await?.authorization_endpoint;
        ensure!(endpoint.starts_with("https://"), "the authorization endpoint must use HTTPS");
        let [state, nonce, verifier] = [(); 3].map(|()| BASE64.encode(rand::random::<[u8; 32]>()));
        let query = write_form(&[
            ("response_type", "code"),
            ("client_id", &oidc.client_id),
            ("redirect_uri", &redirect_uri(head)?),
            ("scope", &oidc.scopes),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &BASE64.encode(Sha256::digest(&verifier))),
            ("code_challenge_method", "S256"),
        ]);
        let next = parameter(head, "next").filter(|next| next.len() <= ADDRESS_BYTES_MAX);
        let login = [state, nonce, verifier, BASE64.encode(next.unwrap_or_default())].join(".");
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        let reply = redirect(&format!("{endpoint}{separator}{query}"));
        Ok(with_cookie(reply, LOGIN_COOKIE, &login, LOGIN_SECONDS))
    };
    start.await.unwrap_or_else(|error| report(&error))
}

/// `GET /console/callback?code=…&state=…`: the browser returns from the provider.
pub(super) async fn finish(head: &Parts, context: &HttpContext) -> Reply {
    let reply = sign_in(head, context).await.unwrap_or_else(|error| report(&error));
    with_cookie(reply, LOGIN_COOKIE, "", 0)
}

async fn sign_in(head: &Parts, context: &HttpContext) -> anyhow::Result<Reply> {
    let login = find_cookie(&head.headers, LOGIN_COOKIE).unwrap_or_default();
    let [state, nonce, verifier, next] = login.split('.').collect::<Vec<_>>()[..] else {
        bail!("the sign-in took too long, or began in another browser");
    };
    ensure!(parameter(head, "state").as_deref() == Some(state), "another sign-in has begun since");
    let Some(code) = parameter(head, "code") else {
        bail!("the provider has refused it: {}", parameter(head, "error").unwrap_or_default());
    };
    context.router.wait_for_facts().await?;
    let settings = context.settings.load_full();
    let oidc = &settings.oidc;
    let turn = context.provider.wait_for_turn(head).await?;
    let claims =
        context.provider.exchange(oidc, &redirect_uri(head)?, &code, verifier, nonce).await;
    // Other people share the address, and must not wait for the pause.
    drop(turn);
    if claims.is_err() {
        sleep(REFUSAL_PAUSE).await;
    }
    let claims = claims?;
    let person = read_person(&claims)?;
    let Person { subject, name } = &person;
    let groups = id_token::find_groups(&claims, &oidc.groups_claim).unwrap_or_default();
    let Some(role) = oidc.role_of(&groups) else {
        tracing::info!(target: "ironhub::audit", person = name, subject, ?groups, "sign-in refused: no group has a role");
        bail!("{name} is in no group that has a role in this hub; ask one of its owners");
    };
    // `begin_session` signs with the current settings, which must be those that gave the role.
    ensure!(context.settings.load().oidc == *oidc, "the settings have just changed");
    let policies = context.router.policies();
    let owner = policies.get(Policy::OWNER).context("the hub has no owner")?;
    let next = BASE64.decode(next).ok().and_then(|next| String::from_utf8(next).ok());
    let next = next.filter(|next| is_page(next));
    let policy = owner.name.clone();
    let session = ConsoleSession { policy, role, person: Some(person), expires: UnixMs(u64::MAX) };
    Ok(begin_session(
        redirect(next.as_deref().unwrap_or(HOME)),
        session,
        &owner.keys.primary,
        context,
    ))
}

/// Browsers resolve `..` in many spellings, so only letters may follow the path of the console.
fn is_page(address: &str) -> bool {
    let page = address.split('?').next().and_then(|path| path.strip_prefix(HOME));
    page.is_some_and(|page| page.bytes().all(|byte| byte.is_ascii_lowercase()))
}

/// People can often choose an address that nobody has verified, so it would prove nothing in the audit log.
fn read_person(claims: &Value) -> anyhow::Result<Person> {
    let subject = claims["sub"].as_str().context("the provider has sent no sub")?;
    ensure!(subject.len() <= SUBJECT_BYTES_MAX, "the provider has sent a sub that is too long");
    let is_verified = claims["email_verified"] == true || claims["email_verified"] == "true";
    let email = claims["email"].as_str().filter(|_| is_verified);
    let name = email.or(claims["preferred_username"].as_str()).unwrap_or(subject);
    let name =
        name.chars().filter(|character| !character.is_control()).take(TEXT_CHARS_MAX).collect();
    Ok(Person { subject: subject.to_owned(), name })
}

fn report(error: &anyhow::Error) -> Reply {
    let error: String = format!("{error:#}").chars().take(2 * TEXT_CHARS_MAX).collect();
    tracing::debug!(error, "sign-in with OpenID Connect failed");
    let mut reply = redirect(HOME);
    let cookie =
        format!("{ERROR_COOKIE}={}; Path=/; Max-Age=30; Secure; SameSite=Lax", encode(&error));
    reply.headers_mut().extend(cookie.parse().ok().map(|value| (hyper::header::SET_COOKIE, value)));
    reply
}

/// The provider accepts only the addresses that are registered with it, so the host may come from the request.
fn redirect_uri(head: &Parts) -> anyhow::Result<String> {
    let host = ironhub_console::host(head).context("the request has no valid host")?;
    Ok(format!("https://{host}/console/callback"))
}

impl Provider {
    /// Without a secret, the hub is a public client.
    pub fn new(outbound: Outbound, client_secret: Option<String>) -> Self {
        let turns = std::array::from_fn(|_| Mutex::default());
        let hasher = RandomState::new();
        Self {
            http: HttpClient::new(outbound),
            client_secret,
            discovery: Mutex::default(),
            turns,
            hasher,
        }
    }

    async fn wait_for_turn(&self, head: &Parts) -> anyhow::Result<MutexGuard<'_, ()>> {
        let network =
            head.extensions.get::<SocketAddr>().map(|client| match client.ip().to_canonical() {
                IpAddr::V4(address) => u128::from(address.to_bits()),
                // One machine often has a whole /64 network.
                IpAddr::V6(address) => address.to_bits() >> 64,
            });
        let turn = &self.turns[self.hasher.hash_one(network) as usize % EXCHANGES_MAX];
        timeout(REQUEST_TIME, turn.lock()).await.context("the hub is busy; try again")
    }

    /// Returns the description of the provider (OpenID Connect Discovery 1.0 section 4).
    async fn discover(&self, oidc: &OidcSettings) -> anyhow::Result<Description> {
        ensure!(oidc.is_complete(), "console.oidc.issuer and console.oidc.client_id must be set");
        let mut last = self.discovery.lock().await;
        last.take_if(|(issuer, _, time)| *issuer != oidc.issuer || time.elapsed() > DISCOVERY_TIME);
        let (_, result, _) = match &*last {
            Some(known) => known,
            None => {
                let issuer = oidc.issuer.trim_end_matches('/');
                let url = format!("{issuer}/.well-known/openid-configuration");
                let result =
                    self.request(&url, None, None).await.map_err(|error| format!("{error:#}"));
                last.insert((oidc.issuer.clone(), result, Instant::now()))
            }
        };
        let description = result.clone().map_err(anyhow::Error::msg)?;
        let issuer = &description.issuer;
        ensure!(*issuer == oidc.issuer, "console.oidc.issuer must be exactly {issuer}");
        Ok(description)
    }

    /// Exchanges the code of a sign-in for the verified claims about the person.
    async fn exchange(
        &self,
        oidc: &OidcSettings,
        redirect_uri: &str,
        code: &str,
        verifier: &str,
        nonce: &str,
    ) -> anyhow::Result<Value> {
        let endpoints = self.discover(oidc).await?;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        // All providers must support this method (RFC 6749 section 2.3.1).
        let basic = self.client_secret.as_ref().map(|secret| {
            let pair = format!("{}:{}", encode(&oidc.client_id), encode(secret));
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        form.extend(basic.is_none().then_some(("client_id", oidc.client_id.as_str())));
        let tokens: Tokens = self.request(&endpoints.token_endpoint, basic, Some(&form)).await?;
        let keys = self.request(&endpoints.jwks_uri, None, None).await?;
        let mut claims = id_token::verify(&tokens.id_token, &keys, oidc, nonce, clock::now())?;

        // Some providers put only the id of the person into the token (OpenID Connect Core 1.0 section 5.4).
        if id_token::find_groups(&claims, &oidc.groups_claim).is_none()
            && let Some(url) = &endpoints.userinfo_endpoint
        {
            let token = tokens.access_token.context("the provider has sent no access_token")?;
            let more: Value = self.request(url, Some(format!("Bearer {token}")), None).await?;
            ensure!(more["sub"] == claims["sub"], "the user info is about another person");
            // The token vouches only for its own address.
            if more.get("email").is_some_and(|email| *email != claims["email"]) {
                claims["email_verified"] = Value::Null;
            }
            for (name, value) in more.as_object().into_iter().flatten() {
                claims[name] = value.clone();
            }
        }
        Ok(claims)
    }

    /// Gets JSON from the provider, or posts a form to it.
    async fn request<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<&[(&str, &str)]>,
    ) -> anyhow::Result<T> {
        let exchange = async {
            let uri: Uri = url.parse()?;
            ensure!(uri.scheme_str() == Some("https"), "it must use HTTPS");
            let mut request = Request::builder()
                .method(if form.is_some() { "POST" } else { "GET" })
                .uri(uri)
                .header(ACCEPT, "application/json");
            if let Some(authorization) = authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            if form.is_some() {
                request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            }
            let request = request.body(write_form(form.unwrap_or_default()).into())?;
            let response = self.http.fetch(request, RESPONSE_BYTES_MAX, REQUEST_TIME).await?;
            let (head, body) = response.into_parts();
            let json: Value = serde_json::from_slice(&body).unwrap_or_default();
            let error = json["error"].as_str().unwrap_or_default();
            ensure!(
                head.status.is_success() && json.is_object(),
                "status {} {error}",
                head.status.as_u16()
            );
            Ok(serde_json::from_value(json)?)
        };
        exchange.await.with_context(|| format!("the request to {url} has failed"))
    }
}

fn write_form(fields: &[(&str, &str)]) -> String {
    let pairs: Vec<_> =
        fields.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    pairs.join("&")
}
