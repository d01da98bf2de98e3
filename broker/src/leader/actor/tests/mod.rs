//! Tests of devices in a hub without frontends: the router, the actors and the replication engine, with a disk and a
//! store in memory.

mod bulk;
mod c2d;
mod configurations;
mod credentials;
mod edge;
mod fleet;
mod identities;
mod jobs;
mod lost_partition;
mod methods;
mod policies;
mod presence;
mod revocation;
mod routing;
mod sessions;
mod twins;
