//! Metrics of the AMQP frontend.

use ironhub_domain::HubError;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::grants::Bearer;
use super::links::COUNTED_CONDITIONS;
use super::token_validator::ValidToken;
use crate::metrics::device::{login_accepted, login_refused};
use crate::net::metrics::start;

const OPENED: &str = "ironhub.amqp.connections.opened.total";
const TOKENS: &str = "ironhub.amqp.tokens.total";
const REFUSED: &str = "ironhub.amqp.links.refused.total";
const RECEIVERS: &str = "ironhub.events.receivers";
const DELIVERED: &str = "ironhub.events.delivered.total";

pub(crate) fn describe() {
    describe_counter!(OPENED, Unit::Count, "opened AMQP connections");
    describe_counter!(TOKENS, Unit::Count, "AMQP tokens, by outcome");
    describe_counter!(REFUSED, Unit::Count, "refused AMQP links, by condition");
    describe_gauge!(RECEIVERS, Unit::Count, "attached event receivers");
    describe_counter!(DELIVERED, Unit::Count, "events sent to receivers");
    counter!(OPENED).increment(0);
    counter!(DELIVERED).increment(0);
    start(TOKENS, "outcome", &["accepted", "refused"]);
    start(REFUSED, "condition", &COUNTED_CONDITIONS);
}

pub(super) fn count_open() {
    counter!(OPENED).increment(1);
}

/// Counts a token that was verified. Logins are counted too: those of devices when they open their session.
pub(super) fn count_token(verified: &Result<ValidToken, HubError>) {
    match verified {
        Ok(token) => {
            counter!(TOKENS, "outcome" => "accepted").increment(1);
            if matches!(token.bearer, Bearer::Policy(_)) {
                login_accepted("amqp");
            }
        }
        Err(error) => count_refused_token(error.label()),
    }
}

/// `error` is [`HubError::label`].
pub(super) fn count_refused_token(error: &'static str) {
    counter!(TOKENS, "outcome" => "refused").increment(1);
    login_refused("amqp", error);
}

pub(super) fn count_refused_link(condition: &'static str) {
    counter!(REFUSED, "condition" => condition).increment(1);
}

pub(super) fn add_receiver() {
    gauge!(RECEIVERS).increment(1.0);
}

pub(super) fn remove_receiver() {
    gauge!(RECEIVERS).decrement(1.0);
}

pub(super) fn count_events(events: u64) {
    counter!(DELIVERED).increment(events);
}
