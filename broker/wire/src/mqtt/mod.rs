//! MQTT 3.1.1 and 5 with the topics of Azure IoT Hub: packets, topics, user names and property bags.
//!
//! [`framer`] splits the input into frames. [`decode`] turns a frame into a [`packet::Packet`], which borrows from it.
//! [`encode`] writes the packets of the server. [`username`], [`hub_topic`] and [`property_bag`] parse the text fields.
//! [`client`] is the client side, for simulated devices.
//!
//! Decoders do not panic on any input, and never allocate more than the size of the input. Sources: OASIS MQTT 3.1.1
//! and device-protocols.md section 2. Start reading at [`packet`] and [`hub_topic`].

pub mod client;
pub mod decode;
pub mod device_topic;
pub mod encode;
pub mod filter;
pub mod framer;
pub mod hub_topic;
pub mod packet;
pub mod percent;
pub mod properties;
pub mod property_bag;
pub mod reason;
pub mod username;

#[cfg(test)]
mod tests;
