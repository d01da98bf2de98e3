//! Protobuf messages of the replication between Ironhub nodes. Commands and records are declared in `ironhub-api`.
//!
//! Later versions must be able to read existing data directories, and nodes of different versions must understand each
//! other. Therefore fields are only added, and a field number is never reused for another type or meaning.

// The files in `ironhub/` have comments where a name is not sufficient.
#![allow(missing_docs)]

include!(concat!(env!("OUT_DIR"), "/ironhub.rs"));
