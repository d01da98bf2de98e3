//! Device-to-cloud messages and events.

mod content;
pub mod hub_event;
mod key;
pub mod message;
pub mod position;
pub mod properties;
pub mod source;
mod table_key;
pub mod validate;

pub use hub_event::HubEvent;
pub use key::MessageKey;
pub use message::{
    AppProperty, AuthMethod, AuthScope, AuthType, D2cMessage, Event, Origin, SystemProperties,
};
pub use position::StartPosition;
pub use source::MessageSource;
pub use table_key::TableKey;
