//! Decides what a node does with the data directory that it finds.
//!
//! A hub is created once. After the loss of its disk, the first node of a hub looks like a new one, and a second, empty hub beside the
//! other nodes would be the worst outcome. So a node that others can reach creates a hub only together with the nodes in its join list,
//! and a node that knows its hub never creates another one.

use super::identity::NodeFile;
use crate::config::ClusterConfig;

/// See [`first_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstStep {
    /// Continue with the data, or get it from the other nodes.
    Continue,
    /// Create a hub on this node.
    Create,
    /// Look for a hub at the addresses in the join list.
    Search,
    /// Exit, because the data of the hub is missing.
    Lost,
    /// Exit, because the hub may exist on other nodes.
    Ambiguous,
}

/// `node` is the content of the node file. `has_log` tells whether there is data, and `has_authority` whether this node can prove to the
/// other nodes who it is.
pub(crate) fn first_step(
    node: Option<&NodeFile>,
    has_log: bool,
    has_authority: bool,
    cluster: &ClusterConfig,
) -> FirstStep {
    match node {
        // A crash may have interrupted the creation.
        Some(node) if node.is_creating() => FirstStep::Continue,
        Some(node) if node.is_alone() && has_log => FirstStep::Continue,
        // The other nodes have the data.
        Some(node) if !node.is_alone() && has_authority => FirstStep::Continue,
        _ if !cluster.join.is_empty() => FirstStep::Search,
        Some(_) => FirstStep::Lost,
        None if cluster.advertise.is_some() => FirstStep::Ambiguous,
        None => FirstStep::Create,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::FirstStep::{Ambiguous, Continue, Create, Lost, Search};
    use super::*;
    use crate::config::{Config, ServeArgs};

    #[derive(clap::Parser)]
    struct Arguments {
        #[command(flatten)]
        serve: ServeArgs,
    }

    /// The flags of a hub on one machine, of the first node of a growing hub, and of a node with a join list.
    const FLAGS: [&[&str]; 3] =
        [&[], &["--advertise", "a"], &["--advertise", "a", "--join", "a:7400,b:7400,c:7400"]];

    #[test]
    fn a_hub_is_created_only_once() {
        let one = r#""1":["a:7400",0]"#;
        let three = r#""1":["a:7400",0],"2":["b:7400",1],"3":["c:7400",2]"#;
        for (case, members, has_log, has_authority, steps) in [
            ("first start, or lost disk", None, false, false, [Create, Ambiguous, Search]),
            ("crash during the creation", Some(""), false, false, [Continue; 3]),
            ("crash after the first write", Some(""), true, true, [Continue; 3]),
            ("restart of one node, or a copy of it", Some(one), true, true, [Continue; 3]),
            ("one node without its log", Some(one), false, true, [Lost, Lost, Search]),
            ("restart of one of three nodes", Some(three), true, true, [Continue; 3]),
            ("one of three nodes without its log", Some(three), false, true, [Continue; 3]),
            ("one of three nodes without its keys", Some(three), true, false, [Lost, Lost, Search]),
            ("only the node file is left", Some(three), false, false, [Lost, Lost, Search]),
            ("only the log is left", None, true, false, [Create, Ambiguous, Search]),
        ] {
            let node = members.map(|members| {
                let text =
                    format!(r#"{{"format":3,"node_id":1,"partitions":4,"members":{{{members}}}}}"#);
                serde_json::from_str::<NodeFile>(&text).unwrap()
            });
            let step = |flags: &[&str]| {
                let arguments = ["ironhub"].iter().chain(flags);
                let config = Config::load(Arguments::parse_from(arguments).serve).unwrap();
                first_step(node.as_ref(), has_log, has_authority, &config.cluster)
            };
            assert_eq!(FLAGS.map(step), steps, "{case}");
        }
    }
}
