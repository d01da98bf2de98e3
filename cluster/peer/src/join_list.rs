//! The join list of a node that already belongs to a hub.
//!
//! The node greets whichever node answers at each address, and so tells it its own address. Nodes find each other this way
//! when all their stored addresses are outdated. The node also notices if the list leads to another hub, as after a restore
//! beside old disks: a load balancer would then spread the clients over two hubs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ironhub_cluster::NodeId;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::calls::Peers;
use crate::limits::VISIT_PAUSE;
use crate::link::{LinkError, greet};
use crate::port::Shared;

/// The result of the last visit of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// The first visit is in progress.
    Pending,
    /// No node of any hub answers.
    Nobody,
    SameHub,
    OtherHub,
}

/// The findings by address.
pub(crate) struct JoinList(Mutex<BTreeMap<String, Finding>>);

impl JoinList {
    pub(crate) fn new(addresses: &[String]) -> Self {
        Self(Mutex::new(
            addresses.iter().map(|address| (address.clone(), Finding::Pending)).collect(),
        ))
    }

    /// See [`Peers::find_hub_conflict`]. Of two hubs with the same list, at most one has its majority.
    pub(crate) fn find_conflict(&self) -> Option<String> {
        let findings = self.0.lock();
        if findings.values().filter(|finding| **finding == Finding::SameHub).count()
            > findings.len() / 2
        {
            return None;
        }
        let find = |wanted| {
            findings.iter().find(|(_, finding)| **finding == wanted).map(|(address, _)| address)
        };
        match (find(Finding::OtherHub), find(Finding::Pending)) {
            (Some(address), _) => {
                Some(format!("{address} is in the join list, but {}", LinkError::OtherHub))
            }
            (None, Some(address)) => {
                Some(format!("the node is checking which hub {address} belongs to"))
            }
            (None, None) => None,
        }
    }
}

/// Visits an address until the port stops, except while the member that answered there is connected.
pub(crate) async fn keep_visiting(shared: Arc<Shared>, address: String) {
    let peers = Peers(Arc::clone(&shared));
    let mut member: Option<NodeId> = None;
    while member != Some(shared.name.node) {
        if !member.is_some_and(|node| peers.is_connected(node)) {
            let answer = greet(&shared, &address, None).await.map(|link| link.name.node);
            member = answer.as_ref().ok().copied();
            let finding = match &answer {
                Ok(_)
                | Err(
                    LinkError::NotMember | LinkError::RetiredAuthority | LinkError::Version { .. },
                ) => Finding::SameHub,
                Err(LinkError::OtherHub) => Finding::OtherHub,
                Err(_) => Finding::Nobody,
            };
            if finding == Finding::OtherHub && shared.log.is_due(format!("other hub {address}")) {
                let reason = LinkError::OtherHub;
                tracing::warn!(address, %reason, "the join list leads to two hubs");
            }
            shared.join_list.0.lock().insert(address.clone(), finding);
        }
        sleep(VISIT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::Finding::{Nobody, OtherHub, Pending, SameHub};
    use super::*;

    #[test]
    fn another_hub_is_a_conflict_unless_the_majority_agrees() {
        for (findings, has_conflict) in [
            (&[][..], false),
            (&[SameHub, Nobody, Nobody], false),
            (&[SameHub, SameHub, OtherHub], false),
            (&[SameHub, SameHub, Pending], false),
            (&[SameHub, Nobody, Pending], true),
            (&[SameHub, Nobody, OtherHub], true),
            (&[SameHub, OtherHub], true),
        ] {
            let addresses =
                findings.iter().enumerate().map(|(at, finding)| (at.to_string(), *finding));
            let list = JoinList(Mutex::new(addresses.collect()));
            assert_eq!(list.find_conflict().is_some(), has_conflict, "{findings:?}");
        }
    }
}
