//! Tests with fixed bytes, invalid input, and random packets.

mod bags;
mod bytes;
mod client;
mod packets;
mod refusals;
mod round_trips;
mod topics;
mod usernames;
mod version5;
