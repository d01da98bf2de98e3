//! Renewals of the secrets that all members share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::MessageKind;
use ironhub_peer::Secrets;
use ironhub_peer::join::{JoinConfig, JoinError, JoinOutcome, JoinToken, find_hub};
use tokio::time::timeout;

use crate::hub::{PATIENCE, TOKEN, TestHub, TestNode, authority, eventually, listener, secrets};
use crate::joining::config;

const NEW_TOKEN: &str = "a new battery staple for the same horse, and some more";

/// Starts a member that has its own view of the secrets.
fn start(hub: &TestHub, node: u64, known: &Arc<Secrets>) -> (TestHub, TestNode) {
    let view = hub.seen_with(known.clone());
    let started = view.start(node);
    (view, started)
}

#[test]
fn members_work_together_during_a_renewal_and_afterwards() {
    let hub = TestHub::new();
    let old = authority();
    let new = authority();
    let before = secrets(vec![old.clone()], &[TOKEN]);
    let during = secrets(vec![new.clone(), old], &[TOKEN]);
    let after = secrets(vec![new], &[TOKEN]);
    let (view_one, one) = start(&hub, 1, &before);
    let (view_two, two) = start(&hub, 2, &before);
    one.reaches(&two);
    view_one.secrets.send_replace(during.clone());
    one.reaches(&two);
    two.reaches(&one);
    // It was down during the renewal, and knows only the old authority.
    let (late_view, late) = start(&hub, 3, &before);
    late.reaches(&one);
    one.reaches(&late);
    for view in [&view_two, &late_view] {
        view.secrets.send_replace(during.clone());
    }
    for view in [&view_one, &view_two, &late_view] {
        view.secrets.send_replace(after.clone());
        one.reaches(&two);
        two.reaches(&late);
        late.reaches(&one);
    }
    // The connections of the old authority are closed after 5 s. No node may mistake this for the failure of a peer.
    std::thread::sleep(Duration::from_secs(6));
    for node in [&one, &two, &late] {
        assert!(node.engine.disconnected.lock().is_empty());
    }
}

#[test]
fn certificates_of_a_retired_authority_are_refused_and_disconnected() {
    let hub = TestHub::new();
    let old = authority();
    let new = authority();
    let before = secrets(vec![old], &[TOKEN]);
    let (view, one) = start(&hub, 1, &before);
    // An attacker who copied the files of node 2.
    let (_, thief) = start(&hub, 2, &before);
    thief.reaches(&one);
    view.secrets.send_replace(secrets(vec![new], &[TOKEN]));
    eventually("the connection is closed", || !thief.port.peers().is_connected(NodeId(1)));
    let known = one.engine.received.lock().len();
    for _ in 0..50 {
        thief.send(1, MessageKind::Control, "let me in");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(!thief.port.peers().is_connected(NodeId(1)));
    assert_eq!(one.engine.received.lock().len(), known);
    // A node that missed the renewal sees the same.
    let peers = thief.port.peers();
    let call = peers.call(NodeId(1), "echo", Bytes::new(), PATIENCE);
    let error = tokio::runtime::Runtime::new().unwrap().block_on(call).unwrap_err();
    assert!(error.to_string().contains("node-ca was renewed"), "{error}");
}

#[tokio::test]
async fn both_join_tokens_work_until_the_old_one_is_retired() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let join = async |node: u64, token: &str| {
        let (listener, address) = listener();
        let token = JoinToken::new(token).unwrap();
        let config =
            JoinConfig { zone: String::new(), token, ..config(node, address, &[one.address()]) };
        timeout(PATIENCE, find_hub(config, &listener)).await.unwrap()
    };
    let renew = |tokens: &[&str]| {
        let authorities = hub.secrets.borrow().authorities.clone();
        hub.secrets.send_replace(secrets(authorities, tokens));
    };
    renew(&[NEW_TOKEN, TOKEN]);
    // The port adopts the new token a moment later.
    tokio::time::sleep(Duration::from_millis(200)).await;
    for (node, token) in [(2, TOKEN), (3, NEW_TOKEN)] {
        assert!(matches!(join(node, token).await, Ok(JoinOutcome::Joined(_))), "{token}");
    }
    renew(&[NEW_TOKEN]);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(matches!(join(4, NEW_TOKEN).await, Ok(JoinOutcome::Joined(_))));
    let refused = join(5, TOKEN).await;
    assert_eq!(refused, Err(JoinError::WrongToken { address: one.address().to_string() }));
}
