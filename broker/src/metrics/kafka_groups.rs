//! Metrics of the coordinator of Kafka groups. Their lag is in [`super::hub`].

use ironhub_domain::kafka::RebalanceCause;
use metrics::{Unit, counter, describe_counter};

use crate::net::metrics::start;

const REBALANCES: &str = "ironhub.kafka.rebalances.total";

pub(super) fn describe() {
    describe_counter!(REBALANCES, Unit::Count, "rebalances of Kafka groups, by cause");
    start(REBALANCES, "cause", &RebalanceCause::ALL.map(RebalanceCause::label));
}

pub(crate) fn count_rebalance(cause: RebalanceCause) {
    counter!(REBALANCES, "cause" => cause.label()).increment(1);
}
