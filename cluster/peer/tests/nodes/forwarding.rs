use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ironhub_cluster::NodeId;
use ironhub_peer::forward::{
    ForwardError, ForwardOutcome, ForwardedConnection, Forwarder, ForwardingKeys, Leader,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::hub::{PATIENCE, TestHub, TestNode};

const CLIENT: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7)), 50_000);

struct Setup {
    leader: TestNode,
    moves: watch::Sender<Option<Leader>>,
    key: ForwardingKeys,
    forwarder: Forwarder,
    /// Notified when node 2 stops.
    leave: Arc<Notify>,
    /// Where clients connect.
    listener: TcpListener,
}

type Forwarding = JoinHandle<Result<ForwardOutcome, ForwardError>>;

impl Setup {
    async fn new() -> Self {
        let hub = TestHub::new();
        let leader = hub.start(1);
        let now = Leader { node: NodeId(1), address: leader.address().to_string(), term: 7 };
        let (moves, current) = watch::channel(Some(now));
        let key = ForwardingKeys::new(&hub.secrets.borrow());
        let forwarder = Forwarder::new(NodeId(2), key.clone(), current, Arc::new(|_| false));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self { leader, moves, key, forwarder, leave: Arc::default(), listener }
    }

    /// A client, and its forwarding by node 2.
    async fn client(&self) -> (TcpStream, Forwarding) {
        let client = TcpStream::connect(self.listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = self.listener.accept().await.unwrap();
        let forwarder = self.forwarder.clone();
        let leave = self.leave.clone();
        let forward = async move {
            forwarder.forward(accepted, CLIENT, "mqtts", leave.notified(), &false.into()).await
        };
        (client, tokio::spawn(forward))
    }

    /// The other end on the leader.
    async fn forwarded(&mut self) -> (TcpStream, ForwardedConnection) {
        let forwarded = timeout(PATIENCE, self.leader.connections.recv()).await.unwrap().unwrap();
        (TcpStream::from_std(forwarded.stream.try_clone().unwrap()).unwrap(), forwarded)
    }
}

#[tokio::test]
async fn data_and_half_closes_are_forwarded_in_both_directions() {
    let mut setup = Setup::new().await;
    let (mut client, forwarding) = setup.client().await;
    let (mut server, forwarded) = setup.forwarded().await;
    assert_eq!((forwarded.client, forwarded.listener.as_str()), (CLIENT, "mqtts"));
    assert_eq!((forwarded.via, forwarded.term), (NodeId(2), 7));
    drop(forwarded);
    // More than the sockets hold, so that the writer waits for the reader.
    let sent: Vec<u8> = (0..20_000_000u32).map(|it| it as u8).collect();
    let expected = sent.clone();
    let sending = tokio::spawn(async move {
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        answer
    });
    tokio::time::sleep(Duration::from_millis(100)).await;
    let mut received = Vec::new();
    server.read_to_end(&mut received).await.unwrap();
    assert!(received == expected);
    server.write_all(b"got it").await.unwrap();
    server.shutdown().await.unwrap();
    assert_eq!(timeout(PATIENCE, sending).await.unwrap().unwrap(), b"got it");
    assert!(matches!(forwarding.await.unwrap(), Ok(ForwardOutcome::Closed)));
}

#[tokio::test]
async fn a_thousand_idle_connections_stay_open() {
    let mut setup = Setup::new().await;
    let mut pairs = Vec::new();
    for _ in 0..1000 {
        let (client, forwarding) = setup.client().await;
        pairs.push((client, setup.forwarded().await.0, forwarding));
    }
    for (number, (client, server, _)) in pairs.iter_mut().enumerate() {
        let number = number as u32;
        client.write_u32(number).await.unwrap();
        assert_eq!(server.read_u32().await.unwrap(), number);
        server.write_u32(number + 1).await.unwrap();
        assert_eq!(client.read_u32().await.unwrap(), number + 1);
    }
    // Every client is told to connect again.
    setup.moves.send_replace(None);
    for (mut client, _, forwarding) in pairs {
        assert!(matches!(forwarding.await.unwrap(), Ok(ForwardOutcome::Moved(_))));
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}

/// Closes the leader's end of a connection with some last data, which the client must receive.
async fn say_goodbye(mut server: TcpStream, mut client: TcpStream) {
    server.write_all(b"goodbye").await.unwrap();
    drop(server);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"goodbye");
}

#[tokio::test]
async fn the_leader_closes_the_connections_of_a_node_that_stops() {
    let mut setup = Setup::new().await;
    let (mut client, forwarding) = setup.client().await;
    let (mut server, forwarded) = setup.forwarded().await;
    drop(forwarded);
    client.write_u32(5).await.unwrap();
    assert_eq!(server.read_u32().await.unwrap(), 5);
    setup.leave.notify_one();
    assert_eq!(timeout(PATIENCE, server.read(&mut [0])).await.unwrap().unwrap(), 0);
    // Nobody reads this, but it must not reset the connection.
    client.write_u32(6).await.unwrap();
    say_goodbye(server, client).await;
    assert!(matches!(forwarding.await.unwrap(), Ok(ForwardOutcome::Closed)));
}

#[tokio::test]
async fn a_client_that_stays_is_disconnected_soon_after_the_leader_has_ended() {
    let mut setup = Setup::new().await;
    let (_client, forwarding) = setup.client().await;
    let (server, forwarded) = setup.forwarded().await;
    drop((server, forwarded));
    let ended = timeout(PATIENCE, forwarding).await.unwrap();
    assert!(matches!(ended.unwrap(), Ok(ForwardOutcome::Closed)));
}

#[tokio::test]
async fn a_former_leader_that_can_be_reached_closes_its_connections_itself() {
    let mut setup = Setup::new().await;
    let key = setup.key.clone();
    setup.forwarder = Forwarder::new(NodeId(2), key, setup.moves.subscribe(), Arc::new(|_| true));
    let (client, forwarding) = setup.client().await;
    let (server, forwarded) = setup.forwarded().await;
    drop(forwarded);
    setup.moves.send_replace(None);
    tokio::time::sleep(Duration::from_millis(500)).await;
    say_goodbye(server, client).await;
    assert!(matches!(forwarding.await.unwrap(), Ok(ForwardOutcome::Closed)));
}

#[tokio::test]
async fn clients_wait_for_a_leader() {
    let mut setup = Setup::new().await;
    let leader = setup.moves.send_replace(None);
    let (mut client, _forwarding) = setup.client().await;
    client.write_u32(5).await.unwrap();
    assert!(timeout(Duration::from_millis(100), setup.leader.connections.recv()).await.is_err());
    setup.moves.send_replace(leader);
    assert_eq!(setup.forwarded().await.0.read_u32().await.unwrap(), 5);

    setup.moves.send_replace(None);
    let (mut client, forwarding) = setup.client().await;
    client.write_u32(6).await.unwrap();
    let here = Leader { node: NodeId(2), address: String::new(), term: 8 };
    setup.moves.send_replace(Some(here));
    let Ok(ForwardOutcome::Here(mut accepted)) = forwarding.await.unwrap() else {
        panic!("this node leads");
    };
    assert_eq!(accepted.read_u32().await.unwrap(), 6);
}

#[tokio::test]
async fn clients_of_a_dead_leader_reach_the_next_one() {
    let mut setup = Setup::new().await;
    let next = setup.moves.borrow().clone();
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let dead = Leader { node: NodeId(3), address: nobody.to_string(), term: 6 };
    setup.moves.send_replace(Some(dead));
    let (mut client, _forwarding) = setup.client().await;
    client.write_u32(5).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    setup.moves.send_replace(next);
    assert_eq!(setup.forwarded().await.0.read_u32().await.unwrap(), 5);
}

#[tokio::test]
async fn other_keys_and_other_receivers_are_refused() {
    let mut setup = Setup::new().await;
    let other = ForwardingKeys::new(&TestHub::new().secrets.borrow());
    setup.forwarder =
        Forwarder::new(NodeId(2), other, setup.moves.subscribe(), Arc::new(|_| false));
    let (mut client, _forwarding) = setup.client().await;
    // The leader closes the connection.
    assert!(!matches!(timeout(PATIENCE, client.read(&mut [0])).await.unwrap(), Ok(1..)));
    assert!(setup.leader.connections.try_recv().is_err());
}
