//! The types of sessions, and the replies to requests.

pub use ironhub_api::session::{
    CloseReason, DeviceTwin, Features, MethodRequest, PUSHES_MAX, Push, SessionStart,
};
pub use ironhub_api::views::{
    Connected, Credentials, DeviceView, EdgeDeviceLogin, ModuleView, TwinView,
};

pub use crate::leader::actor::{ConnectRequest, D2cReply, Pending, SessionSink};
