//! Decides which node creates a hub.
//!
//! A second hub beside an existing one would be a split brain: each hub would know only some of the devices. Therefore
//! a node creates a hub only if every node in its list answers, none of them belongs to a hub, and all of them see the
//! same nodes. Then they all agree that the node with the lowest id creates it.

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::HubId;

use super::probe::ProbeError;
use super::search::JoinError;

/// Answer of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeAnswer {
    pub(super) node: NodeId,
    /// Random number of its process.
    pub(super) instance: [u8; 16],
    /// Its hub, if it belongs to one.
    pub(super) hub: Option<HubId>,
    /// The nodes that it saw in its last round of probes; see [`nodes_without_hub`].
    pub(super) sees: Vec<NodeId>,
}

/// An address of the join list, and the answer of the node there.
pub(super) type Probe = (String, Result<ProbeAnswer, ProbeError>);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Create a hub.
    Create,
    /// Send a join request to one of the addresses with a hub.
    Join,
    /// Probe again. The text says what is missing.
    Wait(String),
    /// Give up.
    Fail(JoinError),
}

/// The sorted ids of the nodes at all addresses. Empty if one does not answer or belongs to a hub.
pub(super) fn nodes_without_hub(probes: &[Probe]) -> Vec<NodeId> {
    let nodes = probes.iter().map(|(_, probe)| match probe {
        Ok(ProbeAnswer { node, hub: None, .. }) => Some(*node),
        _ => None,
    });
    let nodes: Option<Vec<NodeId>> = nodes.collect();
    let mut nodes = nodes.unwrap_or_default();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Decides from the answers of all addresses in the join list.
pub(super) fn decide(node: NodeId, instance: [u8; 16], probes: &[Probe]) -> Decision {
    let answers: Vec<_> = probes.iter().filter_map(|(_, probe)| probe.as_ref().ok()).collect();
    let mut hubs: Vec<HubId> = answers.iter().filter_map(|answer| answer.hub).collect();
    hubs.dedup();
    match hubs.len() {
        0 => {}
        1 => return Decision::Join,
        _ => return Decision::Fail(JoinError::DifferentHubs),
    }
    if let Some(error) = wrong_token(probes) {
        return Decision::Fail(error);
    }
    let missing: Vec<String> = probes
        .iter()
        .filter_map(|(address, probe)| Some(format!("{address} {}", probe.as_ref().err()?)))
        .collect();
    if !missing.is_empty() {
        return Decision::Wait(format!("no hub found; {}", missing.join(", ")));
    }
    if !answers.iter().any(|answer| answer.instance == instance) {
        let text = "no hub found, and this node may not create one, because its own address is not in its join list";
        return Decision::Wait(text.into());
    }
    for answer in &answers {
        if answers
            .iter()
            .any(|other| other.node == answer.node && other.instance != answer.instance)
        {
            return Decision::Wait(format!(
                "two nodes without a hub have the node id {}",
                answer.node.0
            ));
        }
    }
    let nodes = nodes_without_hub(probes);
    if let Some(answer) =
        answers.iter().find(|answer| answer.instance != instance && answer.sees != nodes)
    {
        let text = format!(
            "node {} does not reach the same nodes yet; all nodes need the same join list",
            answer.node.0
        );
        return Decision::Wait(text);
    }
    match nodes.first() {
        Some(first) if *first == node => Decision::Create,
        first => {
            let first = first.map_or(0, |node| node.0);
            Decision::Wait(format!("node {first} creates the hub"))
        }
    }
}

/// Returns an error if this node has the wrong token. If nodes have different tokens, that of a member is right,
/// otherwise that of the majority.
fn wrong_token(probes: &[Probe]) -> Option<JoinError> {
    let refusals = probes.iter().filter_map(|(address, probe)| match probe {
        Err(ProbeError::OtherToken { member }) => Some((address.clone(), *member)),
        _ => None,
    });
    let refusals: Vec<(String, bool)> = refusals.collect();
    let by_member = refusals.iter().find(|(_, member)| *member);
    let (address, _) = match by_member {
        Some(refusal) => refusal,
        None if refusals.len() * 2 > probes.len() => refusals.first()?,
        None => return None,
    };
    Some(JoinError::WrongToken { address: address.clone() })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SILENT: ProbeError = ProbeError::Silent(String::new());

    fn instance(node: u64) -> [u8; 16] {
        [node as u8; 16]
    }

    fn free(node: u64, sees: &[u64]) -> Result<ProbeAnswer, ProbeError> {
        let sees = sees.iter().copied().map(NodeId).collect();
        Ok(ProbeAnswer { node: NodeId(node), instance: instance(node), hub: None, sees })
    }

    fn member(node: u64, hub: u8) -> Result<ProbeAnswer, ProbeError> {
        free(node, &[]).map(|answer| ProbeAnswer { hub: Some(HubId([hub; 16])), ..answer })
    }

    /// The decision of node 1.
    fn decision<const N: usize>(probes: [Result<ProbeAnswer, ProbeError>; N]) -> Decision {
        let address = |at| format!("address {at}");
        let probes: Vec<Probe> =
            probes.into_iter().enumerate().map(|(at, probe)| (address(at), probe)).collect();
        decide(NodeId(1), instance(1), &probes)
    }

    #[test]
    fn the_lowest_node_creates_the_hub_when_all_agree() {
        let all = &[1, 2, 3];
        assert_eq!(decision([free(1, &[])]), Decision::Create);
        assert_eq!(decision([free(1, all), free(3, all), free(2, all)]), Decision::Create);
        for waits in [
            decision([free(1, all), free(2, all), Err(SILENT)]),
            decision([free(1, all), free(2, all), free(3, &[2, 3])]),
            decision([free(1, all), free(2, all), free(3, &[])]),
            decision([free(2, &[2]), free(3, &[3])]),
            decision([free(0, &[0, 1]), free(1, &[0, 1])]),
            decision([
                free(1, &[1]),
                free(1, &[1]).map(|answer| ProbeAnswer { instance: [9; 16], ..answer }),
            ]),
        ] {
            assert!(matches!(waits, Decision::Wait(_)), "{waits:?}");
        }
    }

    #[test]
    fn an_existing_hub_is_joined() {
        assert_eq!(decision([free(1, &[]), Err(SILENT), member(3, 7)]), Decision::Join);
        assert_eq!(decision([member(2, 7), member(3, 7)]), Decision::Join);
        let different = decision([member(2, 7), member(3, 8)]);
        assert_eq!(different, Decision::Fail(JoinError::DifferentHubs));
    }

    #[test]
    fn a_wrong_token_is_fatal_if_a_member_or_the_majority_says_so() {
        let refused = |member| Err(ProbeError::OtherToken { member });
        let fails = |decision| matches!(decision, Decision::Fail(JoinError::WrongToken { .. }));
        assert!(fails(decision([free(1, &[]), refused(false), refused(false)])));
        assert!(fails(decision([free(1, &[]), Err(SILENT), refused(true)])));
        assert!(!fails(decision([free(1, &[]), free(2, &[]), refused(false)])));
        assert_eq!(decision([member(2, 7), refused(true)]), Decision::Join);
    }

    proptest! {
        /// Any join lists, any connections that are down, any order of rounds.
        #[test]
        fn two_hubs_have_no_node_in_common(
            lists in prop::collection::vec(prop::collection::btree_set(0usize..5, 0..6), 5),
            down in prop::collection::btree_set((0usize..5, 0usize..5), 0..3),
            rounds in prop::collection::vec(0usize..5, 5..40),
        ) {
            let mut sees = vec![Vec::new(); 5];
            let mut creators = Vec::new();
            for node in rounds {
                let probe = |other: &usize| {
                    let answers = !down.contains(&(node, *other)) && !creators.contains(other);
                    let answer = if answers { free(*other as u64, &sees[*other]) } else { Err(SILENT) };
                    (other.to_string(), answer)
                };
                if creators.contains(&node) {
                    continue;
                }
                let probes: Vec<Probe> = lists[node].iter().map(probe).collect();
                let decision = decide(NodeId(node as u64), instance(node as u64), &probes);
                sees[node] = nodes_without_hub(&probes).into_iter().map(|node| node.0).collect();
                if decision == Decision::Create {
                    creators.push(node);
                }
            }
            for (at, one) in creators.iter().enumerate() {
                for other in &creators[at + 1..] {
                    prop_assert!(lists[*one].is_disjoint(&lists[*other]));
                }
            }
        }
    }
}
