//! AMQP 1.0 (OASIS AMQP 1.0 parts 1 to 3 and 5): a codec, and the server side of a connection as a state machine
//! without I/O.
//!
//! Start reading at [`connection`], then [`performative`].
//!
//! The decoder accepts every encoding that the specification allows. The encoder is stricter, because one client
//! library reads fields at fixed positions (service-protocols.md 3.1, E1 to E13): it writes every performative as a
//! list8 or list32 after a smallulong descriptor, and writes all fields, including trailing nulls.

mod budget;
pub mod client;
pub mod codec;
pub mod condition;
pub mod connection;
pub mod delivery;
pub mod event;
pub mod frame;
pub mod limits;
mod link;
pub mod message;
pub mod performative;
mod reassembly;
pub mod sasl;
mod session;
mod shared;

pub use codec::{Array, DecodeError, Described, Map, Symbol, Text, Value};
pub use connection::{Connection, ConnectionConfig};
pub use event::{AttachReply, Event, LinkId, SendError};
pub use message::{Message, MessageId, Properties};
pub use performative::{Attach, DeliveryState, Error, Open, Role, Source, Target};
pub use reassembly::ReassemblyPool;
