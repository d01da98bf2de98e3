//! Tests of free topics through the public interface of [`ironhub_domain::topics`].

mod disk;
mod fairness;
mod forwards;
mod groups;
mod limits;
mod names;
mod passwords;
mod reloads;
mod rules;
mod sim;
mod single_shard;
mod slices;
mod stops;
mod values;
