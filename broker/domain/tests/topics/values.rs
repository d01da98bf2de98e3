//! Values that several tests need.

use std::sync::{Arc, LazyLock};

use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::*;

pub const SESSION_SECONDS: u32 = 3600;

pub fn account(name: &str) -> Account {
    Account { name: name.into(), ..Account::default() }
}

pub fn rule(who: &str, topic: &str) -> Rule {
    Rule {
        who: who.into(),
        allow: vec![TopicAction::Publish, TopicAction::Subscribe],
        topics: vec![topic.into()],
    }
}

/// The accounts `a` to `z` may use all topics.
pub fn conditions(now: u64) -> Conditions {
    static ACCESS: LazyLock<Arc<AccessList>> = LazyLock::new(|| {
        let accounts = ('a'..='z').map(|name| account(&name.to_string())).collect();
        Arc::new(AccessList::new(accounts, RuleList { rules: vec![rule("accounts", "#")] }))
    });
    Conditions {
        now: RunningMs(now),
        access: ACCESS.clone(),
        memory_max: 1 << 30,
        patience_ms: 5000,
        lane_cost_max: usize::MAX,
        has_slice: true,
        ..Conditions::default()
    }
}

/// For a persistent session.
pub fn login(name: &str, client_id: &str) -> Login {
    Login {
        key: SessionKey { owner: Owner::Account(name.into()), client_id: client_id.into() },
        auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::Sas },
        credential: account(name).credential(),
        is_clean: false,
        expiry_seconds: SESSION_SECONDS,
        receive_maximum: 8,
        will: None,
        address: String::new(),
    }
}

pub fn subscribe(filter: &str, qos: Qos) -> Operation {
    Operation::Subscribe(vec![TopicSubscription {
        filter: filter.into(),
        qos,
        ..TopicSubscription::default()
    }])
}

pub fn publish(message: Arc<TopicMessage>, packet_id: u16) -> Operation {
    Operation::Publish { message, packet_id }
}

/// Has QoS 1, and a payload that starts with the number.
pub fn message(topic: &str, number: usize, padding: usize) -> TopicMessage {
    let payload = [&number.to_be_bytes()[..], &vec![0; padding]].concat().into();
    TopicMessage { topic: topic.into(), payload, qos: Qos::AtLeastOnce, ..TopicMessage::default() }
}

/// Has a message on the topic `t` for each serial, all in one lane.
pub fn forward(source: PartitionId, serials: impl IntoIterator<Item = u64>) -> Forward {
    let content =
        EnvelopeContent::Published { message: message("t", 0, 0).into(), owner: String::new() };
    let envelopes = serials.into_iter().map(|serial| Envelope {
        serial: Serial(serial),
        to: None,
        lane: Lane(1),
        content: content.clone(),
    });
    Forward {
        source,
        term: 1,
        round: 1,
        destination: PartitionId::Device(0),
        splits: 0,
        envelopes: envelopes.collect(),
        held: Vec::new(),
        may_wait: false,
    }
}

pub fn number_of(payload: &[u8]) -> usize {
    usize::from_be_bytes(*payload.first_chunk().expect("a number"))
}
