//! Renews the certificate of a connected device (docs/features/provisioning.md).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::device_log::Client;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::provisioning::RefusalCause;
use ironhub_domain::provisioning::device_api::{chain_json, error_json};
use ironhub_wire::mqtt::device_topic::credentials_response_topic;
use serde_json::json;

use crate::clock;
use crate::net::Peer;
use crate::router::Router;

/// The topics and bodies of the responses to a request. The request starts when this is polled.
pub(super) type Responses = LocalBoxFuture<'static, Vec<(String, String)>>;

/// The data of a connection whose certificate the hub has issued.
#[derive(Clone)]
pub(super) struct Renewer {
    router: Router,
    device: DeviceId,
    certificate: Arc<PeerCertificate>,
    client: Client,
}

impl Renewer {
    /// Returns `None` for all other connections, and for modules.
    pub(super) fn new(identity: &IdentityId, peer: &Peer, router: &Router) -> Option<Box<Self>> {
        let certificate = peer.certificate.as_ref().filter(|_| identity.module.is_none());
        let certificate = certificate.filter(|certificate| router.has_issued(certificate))?.clone();
        let device = identity.device.clone();
        Some(Box::new(Self { router: router.clone(), device, certificate, client: peer.client() }))
    }
}

/// Answers a request for a certificate. SDKs expect the status 202 before the result.
pub(super) fn renew(renewer: Option<&Renewer>, rid: &str, body: &[u8]) -> Responses {
    let body = Bytes::copy_from_slice(body);
    let renewer = renewer.cloned();
    let rid = rid.to_owned();
    Box::pin(async move {
        let result = match renewer {
            Some(Renewer { router, device, certificate, client }) => {
                router.renew_certificate(device, certificate, client, body).await
            }
            None => Err(RefusalCause::CertificateRefused
                .because("the device must be connected with a certificate that this hub issued")),
        };
        let id = format!("{:032x}", rand::random::<u128>());
        let now = clock::now();
        let responses = match result {
            Ok(chain) => vec![
                (202, json!({ "correlationId": id, "operationExpires": now.iso8601() })),
                (200, json!({ "correlationId": id, "certificates": chain_json(&chain) })),
            ],
            Err(refusal) => {
                let code = refusal.cause.code();
                let mut body = error_json(code, &refusal.device_message(), &id, now);
                if let Some(seconds) = refusal.retry_seconds {
                    body["retryAfter"] = seconds.into();
                }
                vec![((code / 1000) as u16, body)]
            }
        };
        let responses = responses.into_iter();
        responses
            .map(|(status, body)| (credentials_response_topic(status, &rid), body.to_string()))
            .collect()
    })
}
