//! MQTT and AMQP over WebSocket on the HTTPS listener (RFC 6455; device-protocols.md 2.13 and 3.13,
//! service-protocols.md 3.2).
//!
//! The subprotocol selects the frontend, at both endpoints. The frontends receive the byte stream of
//! [`stream::FrameStream`] and need no support for WebSocket. Read next: `handshake.rs`, `stream.rs`.

pub mod handshake;
pub mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;

use crate::device_log::Protocol;
use crate::frontends::amqp::AmqpContext;
use crate::frontends::http::{Reply, Serve, UpgradeHandler};
use crate::frontends::mqtt::MqttContext;
use crate::metrics::http::count_response;
use crate::net::Peer;
use handshake::Subprotocol;
use ironhub_wire::mqtt::encode::first_packet_size;
use stream::FrameStream;

/// Passes upgraded connections to the frontends.
pub struct WebSockets {
    /// Context of the MQTT frontend, for subprotocol `mqtt`.
    pub mqtt: Arc<MqttContext>,
    /// Context of the AMQP frontend, for subprotocols `amqp` and `AMQPWSB10`.
    pub amqp: Arc<AmqpContext>,
}

impl UpgradeHandler for WebSockets {
    fn wants(&self, request: &Request<Incoming>) -> bool {
        handshake::is_endpoint(request.uri().path())
            || crate::frontends::http::wants_websocket(request.headers())
    }

    fn upgrade(&self, request: &Request<Incoming>) -> (Reply, Option<Serve>) {
        let (reply, subprotocol) = handshake::answer(request, self.mqtt.has_free_topics());
        let label = subprotocol.map_or("websocket", Subprotocol::label);
        count_response(label, reply.status().as_u16());
        (reply, subprotocol.map(|subprotocol| self.server(subprotocol)))
    }
}

impl WebSockets {
    fn server(&self, subprotocol: Subprotocol) -> Serve {
        match subprotocol {
            Subprotocol::Mqtt => {
                let context = self.mqtt.clone();
                Box::new(move |stream, first_bytes, peer| {
                    let stream = FrameStream::of_packets(stream, first_bytes, first_packet_size);
                    let peer = Peer { protocol: Protocol::MqttWebSocket, ..peer };
                    Box::pin(crate::frontends::mqtt::serve(stream, peer, context))
                })
            }
            Subprotocol::Amqp => {
                let context = self.amqp.clone();
                Box::new(move |stream, first_bytes, peer| {
                    Box::pin(crate::frontends::amqp::serve(
                        FrameStream::new(stream, first_bytes),
                        Peer { protocol: Protocol::AmqpWebSocket, ..peer },
                        context,
                    ))
                })
            }
        }
    }
}
