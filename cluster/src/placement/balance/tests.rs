use super::*;

/// Three good nodes that reach each other.
fn nodes() -> Vec<NodeCondition> {
    let nodes = (1..=3).map(|node| NodeCondition {
        node: NodeId(node),
        can_lead: true,
        is_steady: true,
        unsteady: Vec::new(),
        unreachable: Vec::new(),
    });
    nodes.collect()
}

fn others(node: u64) -> Vec<NodeId> {
    (1..=3).filter(|other| *other != node).map(NodeId).collect()
}

/// The leaders of group 0, 1 and so on.
fn leads(leaders: &[u64]) -> Vec<Lead> {
    let leads = (0..).zip(leaders).map(|(group, leader)| Lead {
        group: GroupId(group),
        leader: NodeId(*leader),
        successors: others(*leader),
        pin: None,
    });
    leads.collect()
}

fn cut(nodes: &mut [NodeCondition], from: u64, to: u64) {
    let node = &mut nodes[from as usize - 1];
    node.unreachable.push(NodeId(to));
}

/// Carries out plans until there is nothing to do. Returns the numbers of leaders of the nodes, and of all moves.
fn settle(nodes: &[NodeCondition], leads: &mut [Lead]) -> ([usize; 3], usize) {
    let mut count = 0;
    loop {
        let moves = balance(nodes, leads);
        if moves.is_empty() {
            let counts =
                [1, 2, 3].map(|node| leads.iter().filter(|lead| lead.leader.0 == node).count());
            return (counts, count);
        }
        for Move { group, from, to, .. } in moves {
            let lead = &mut leads[group.0 as usize];
            assert!(lead.leader == from && lead.successors.contains(&to));
            lead.leader = to;
            lead.successors = others(to.0);
            count += 1;
            assert!(count <= leads.len(), "leaders move back and forth");
        }
    }
}

#[test]
fn every_distribution_becomes_even_with_and_without_group_0() {
    for groups in 1..=8 {
        for number in 0..3_u64.pow(groups) {
            let leaders: Vec<_> = (0..groups).map(|at| number / 3_u64.pow(at) % 3 + 1).collect();
            let mut leads = leads(&leaders);
            let (all, _) = settle(&nodes(), &mut leads);
            assert_eq!(leads[0].leader.0, leaders[0], "{leaders:?}");
            let mut devices = all;
            devices[leaders[0] as usize - 1] -= 1;
            for counts in [all, devices] {
                let is_even = counts.iter().all(|one| counts.iter().all(|other| *one <= other + 1));
                assert!(is_even, "{leaders:?}: {counts:?}");
            }
        }
    }
}

#[test]
fn no_leader_moves_twice_or_without_need() {
    assert_eq!(settle(&nodes(), &mut leads(&[1; 33])), ([11, 11, 11], 22));
    assert_eq!(balance(&nodes(), &leads(&[1; 33])).len(), BALANCING_MOVES_MIN);
}

#[test]
fn the_number_of_plans_does_not_grow_with_the_partitions() {
    for (groups, limit) in [(33, 4), (257, 21), (1025, 85)] {
        let mut leads = leads(&vec![1; groups]);
        assert_eq!(balance(&nodes(), &leads).len(), limit);
        for _ in 0..9 {
            for Move { group, to, .. } in balance(&nodes(), &leads) {
                leads[group.0 as usize].leader = to;
                leads[group.0 as usize].successors = others(to.0);
            }
        }
        assert_eq!(balance(&nodes(), &leads), [], "{groups}");
    }
}

#[test]
fn a_node_that_returns_gains_no_more_leaders_than_its_limit() {
    let moves = balance(&nodes(), &leads(&[1, 2].repeat(120)));
    assert_eq!(moves.len(), 20);
    assert!(moves.iter().all(|planned| planned.to == NodeId(3)));
}

#[test]
fn a_node_that_has_just_returned_gets_leaders_only_in_an_emergency() {
    let mut nodes = nodes();
    nodes[2].is_steady = false;
    assert_eq!(settle(&nodes, &mut leads(&[1; 6])).0, [3, 3, 0]);
    nodes[0].can_lead = false;
    nodes[1].can_lead = false;
    assert_eq!(settle(&nodes, &mut leads(&[1; 6])).0, [0, 0, 6]);
}

#[test]
fn leaders_leave_both_ends_of_a_cut_link() {
    let mut nodes = nodes();
    cut(&mut nodes, 1, 2);
    cut(&mut nodes, 2, 1);
    let mut leads = leads(&[1, 1, 2, 2, 3, 3]);
    leads[2].pin = Some(NodeId(2));
    // Node 1 plans, and has no report of node 2.
    assert_eq!(settle(&[nodes[0].clone(), nodes[2].clone()], &mut leads).0, [0, 2, 4]);
    assert_eq!(settle(&nodes, &mut leads).0, [0, 0, 6]);
}

#[test]
fn a_dead_node_is_no_cut_link() {
    let mut nodes = nodes();
    cut(&mut nodes, 1, 3);
    // Node 2 has only just noticed it.
    nodes[1].unsteady.push(NodeId(3));
    assert_eq!(balance(&nodes[..2], &leads(&[1, 1, 2])), []);
}

#[test]
fn pinned_leaders_stay_and_others_make_room() {
    let mut leads = leads(&[1, 2, 2, 2, 3, 1]);
    leads[2].pin = Some(NodeId(2));
    leads[3].pin = Some(NodeId(2));
    assert_eq!(settle(&nodes(), &mut leads), ([2, 2, 2], 1));
    assert_eq!(leads[1].leader, NodeId(3));
}

#[test]
fn a_leader_that_has_missed_its_pin_goes_there() {
    let mut leads = leads(&[1, 1, 2, 2, 3, 3]);
    leads[2].pin = Some(NodeId(3));
    assert_eq!(settle(&nodes(), &mut leads), ([2, 2, 2], 2));
    assert_eq!(leads[2].leader, NodeId(3));
}

#[test]
fn a_replica_that_lags_does_not_take_over() {
    let mut leads = leads(&[1; 6]);
    leads.iter_mut().for_each(|lead| lead.successors.clear());
    let mut nodes = nodes();
    assert_eq!(balance(&nodes, &leads), []);
    nodes[0].can_lead = false;
    assert_eq!(balance(&nodes, &leads), []);
}

#[test]
fn only_the_node_with_several_cut_links_stops_leading() {
    let mut nodes = nodes();
    nodes.push(NodeCondition { node: NodeId(4), ..nodes[0].clone() });
    for other in [2, 3] {
        cut(&mut nodes, 1, other);
        cut(&mut nodes, other, 1);
    }
    assert_eq!(settle(&nodes, &mut leads(&[1, 1, 2, 2, 3, 3])).0, [0, 3, 3]);
}
