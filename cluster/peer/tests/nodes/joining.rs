use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use ironhub_cluster::NodeId;
use ironhub_peer::join::{
    JoinConfig, JoinError, JoinOutcome, JoinToken, Purpose, Refusal, find_hub,
};
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::authentication::tls;
use crate::hub::{PATIENCE, TOKEN, TestHub, TestNode, listener};

pub fn config(node: u64, address: SocketAddr, join: &[SocketAddr]) -> JoinConfig {
    JoinConfig {
        purpose: Purpose::Join,
        node: NodeId(node),
        address: address.to_string(),
        zone: "a".into(),
        join: join.iter().map(ToString::to_string).collect(),
        token: JoinToken::new(TOKEN).unwrap(),
        program: "0.0.1".into(),
    }
}

/// Searches, and starts the node when the search has ended. Returns whether it created the hub.
async fn run(
    hub: TestHub,
    node: u64,
    listener: TcpListener,
    join: Vec<SocketAddr>,
) -> (bool, TestNode) {
    let address = listener.local_addr().unwrap();
    let config = config(node, address, &join);
    match find_hub(config, &listener).await.unwrap() {
        JoinOutcome::Create => {
            hub.admit(node, 1, address);
            (true, hub.start_on(listener, hub.identity(node, 1)))
        }
        JoinOutcome::Joined(grant) => {
            assert_eq!((grant.hub, grant.partitions), (hub.id, 32));
            assert_eq!(grant.hostname, "hub.example");
            assert_eq!(&grant.secrets[..], b"secrets");
            assert!(grant.members.contains(NodeId(node), grant.incarnation));
            (false, hub.start_on(listener, hub.identity(node, grant.incarnation)))
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_new_nodes_make_one_hub_in_any_order() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let hub = TestHub::new();
        let ports = [listener(), listener(), listener()];
        let join = ports.each_ref().map(|(_, address)| *address).to_vec();
        let mut ports = ports.map(|(listener, _)| Some(listener));
        let mut nodes = JoinSet::new();
        for (started, at) in order.into_iter().enumerate() {
            if started == 2 {
                // No node may create a hub while one is missing. Its port accepts connections, but does not answer.
                sleep(Duration::from_millis(500)).await;
                assert!(nodes.try_join_next().is_none());
            }
            let listener = ports[at].take().unwrap();
            nodes.spawn(run(hub.clone(), at as u64 + 1, listener, join.clone()));
        }
        let nodes = timeout(PATIENCE, nodes.join_all()).await.unwrap();
        let created = nodes.iter().filter(|(created, _)| *created);
        let created: Vec<u64> = created.map(|(_, node)| node.identity.node.0).collect();
        assert_eq!(created, [1]);
        for (_, node) in &nodes {
            nodes.iter().for_each(|(_, other)| {
                if node.identity.node != other.identity.node {
                    tokio::task::block_in_place(|| node.reaches(other));
                }
            });
        }
    }
}

#[tokio::test]
async fn a_node_whose_address_is_not_in_its_list_creates_no_hub() {
    let (one, address) = listener();
    let (_other, other_address) = listener();
    let search = find_hub(config(1, address, &[other_address]), &one);
    assert!(timeout(Duration::from_secs(1), search).await.is_err());
    let alone = find_hub(config(1, address, &[address]), &one);
    assert_eq!(timeout(PATIENCE, alone).await.unwrap().unwrap(), JoinOutcome::Create);
}

/// As after the loss of the disk of a hub's first node, whose join list has only its own address.
#[tokio::test]
async fn a_node_that_a_hub_expects_creates_no_other_hub() {
    let hub = TestHub::new();
    let (listener, address) = listener();
    hub.admit(1, 0, address);
    let two = hub.start(2);
    let search = || find_hub(config(1, address, &[address]), &listener);
    assert!(timeout(Duration::from_secs(3), search()).await.is_err());
    drop(two);
    assert_eq!(timeout(PATIENCE, search()).await.unwrap().unwrap(), JoinOutcome::Create);
}

#[tokio::test]
async fn members_forward_join_requests_to_the_leader() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let two = hub.start(2);
    *two.handler.leader.lock() = NodeId(1);
    let (listener, address) = listener();
    let search = find_hub(config(3, address, &[two.address()]), &listener);
    let JoinOutcome::Joined(grant) = timeout(PATIENCE, search).await.unwrap().unwrap() else {
        panic!("there is a hub");
    };
    assert!(grant.members.contains(NodeId(3), grant.incarnation));
    assert_eq!(one.handler.requests.lock().len(), 1);
    assert_eq!(one.handler.requests.lock()[0].zone, "a");
    assert!(two.handler.requests.lock().is_empty());
}

#[tokio::test]
async fn only_a_denial_ends_the_search() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let (listener, address) = listener();
    let search = || find_hub(config(1, address, &[one.address()]), &listener);
    let in_use = "a running node has the id 1".to_owned();
    *one.handler.refusal.lock() = Some(Refusal::Denied(in_use.clone()));
    let denied = timeout(PATIENCE, search()).await.unwrap();
    assert_eq!(denied, Err(JoinError::Denied(in_use)));
    *one.handler.refusal.lock() = Some(Refusal::Retry("no quorum".into()));
    assert!(timeout(Duration::from_secs(1), search()).await.is_err());
}

#[tokio::test]
async fn a_wrong_token_ends_the_search() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let (listener, address) = listener();
    let mut config = config(2, address, &[one.address()]);
    config.token = JoinToken::new("incorrect horse battery staple, and some more").unwrap();
    let refused = timeout(PATIENCE, find_hub(config, &listener)).await.unwrap();
    assert_eq!(refused, Err(JoinError::WrongToken { address: one.address().to_string() }));
    assert!(one.handler.requests.lock().is_empty());
}

/// A man in the middle terminates the TLS connections of both sides, and relays all messages.
#[tokio::test]
async fn proofs_cannot_be_relayed() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let (middle, middle_address) = listener();
    let target = one.address();
    let victim = hub.clone();
    std::thread::spawn(move || {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::default().self_signed(&key).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        config.alpn_protocols = vec![b"ironhub-join".to_vec()];
        let config = Arc::new(config);
        for client in middle.incoming().flatten() {
            let server = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut client = StreamOwned::new(server, client);
            let mut server = tls(&victim, target, vec![], b"ironhub-join");
            // Fails when one side hangs up.
            let _ = relay(&mut client, &mut server).and_then(|()| relay(&mut server, &mut client));
        }
    });
    let (listener, address) = listener();
    let search = find_hub(config(2, address, &[middle_address]), &listener);
    let outcome = timeout(PATIENCE, search).await.unwrap();
    assert_eq!(outcome, Err(JoinError::WrongToken { address: middle_address.to_string() }));
    assert!(one.handler.requests.lock().is_empty());
}

fn relay(from: &mut (impl Read + Write), to: &mut (impl Read + Write)) -> std::io::Result<()> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut message = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut message)?;
    to.write_all(&[&length[..], &message].concat())?;
    to.flush()
}

#[test]
fn someone_without_the_token_learns_nothing_about_it() {
    let hub = TestHub::new();
    let one = hub.start(1);
    // Version 1, without a proof.
    let mut stream: StreamOwned<_, TcpStream> = tls(&hub, one.address(), vec![], b"ironhub-join");
    stream.write_all(b"\0\0\0\x02\x08\x01").unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut answer = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut answer).unwrap();
    let answer = <ironhub_proto::JoinAnswer as prost::Message>::decode(&answer[..]).unwrap();
    assert_eq!(answer.refusal(), ironhub_proto::JoinRefusal::Token);
    assert!(answer.proof.is_empty() && answer.hub.is_empty() && answer.grant.is_none());
}
