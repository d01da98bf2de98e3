//! `ironhub key list|renew|switch|end|devices|lock-out`: renews the keys of the hub while it runs.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ironhub_api::replies::keys::{KeyList, KeyStatus};
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::ids::NodeId;
use serde::Serialize;
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::{format_time, join_ids, label, note_missing_nodes, print_json, println, text};
use super::{CommandError, hint, table};

/// Attempts to find out the outcome of a step whose response was lost.
const CHECKS_MAX: usize = 20;
const CHECK_EVERY: Duration = Duration::from_millis(250);

const EXAMPLES: &str = "\
Renew the join token. New nodes can use the old one until you end it:
  ironhub key renew join-token
  ironhub key end join-token

Renew the certificate authority that devices trust:
  ironhub key renew hub-ca      # DIR/ca.pem contains the old and the new one
                                # now copy ca.pem to all devices and programs
  ironhub key switch hub-ca     # asks for --force; the new one then signs
  ironhub key devices           # devices that have not returned since then
  ironhub key end hub-ca

Lock out the thief of the disk of node 3:
  ironhub key lock-out --keep 1,2

`ironhub policy renew-key` renews the keys of shared access policies. docs/operations/keys.md
explains each step.";

/// Subcommands of `key`. All commands need a policy with all permissions, such as iothubowner.
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum KeyCommand {
    /// List all keys of the hub with their ages, and old keys that are still valid
    List(ListArgs),
    /// Create a new key; the old one stays valid
    Renew(StepArgs),
    /// Let the new hub-ca sign the server certificate
    #[command(after_help = SWITCH_NOTES)]
    Switch(SwitchArgs),
    /// End the old key
    #[command(after_help = END_NOTES)]
    End(EndArgs),
    /// List devices that have not connected since `ironhub key switch`
    #[command(after_help = DEVICES_NOTES)]
    Devices(ListArgs),
    /// Lock out lost nodes, and replace the join token and node-ca
    #[command(after_help = LOCK_OUT_NOTES)]
    LockOut(LockOutArgs),
}

const LOCK_OUT_NOTES: &str = "\
Use this command if somebody may have the disk of a node. Compare the addresses in
`ironhub cluster status` with your own, and keep only your nodes:
  ironhub key lock-out --keep 1,2

The other nodes must join again with an empty data directory and the new join token. Then renew
the remaining keys in the order of docs/operations/keys.md.";

const SWITCH_NOTES: &str = "\
Clients that trust only the old hub-ca can no longer connect. Connections stay open. If too many
devices do not return, let the old one sign again, and give these devices the new ca.pem:
  ironhub key switch hub-ca --back";

const END_NOTES: &str = "\
Anyone who has only the old key is refused from then on. This cannot be reversed.

The command refuses to end a hub-ca while `ironhub key devices` lists devices, and a storage key
while older rollouts contain signed URLs. --force ends them nevertheless.

It also refuses to end a node-ca while a node is down, because the node could not return. With
--force, the node must join again with an empty data directory and the current join token. Before
`ironhub key switch`, --force removes the new hub-ca instead, which cancels the renewal.";

const DEVICES_NOTES: &str = "\
Such a device may trust only the old hub-ca, may still have a connection from before the switch, or
may be switched off. The list begins anew when another node takes over, and shrinks as devices
connect. Devices with MQTT without TLS do not verify certificates.";

/// Keys with an old and a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Key {
    /// Admits new nodes
    JoinToken,
    /// Signs the certificates with which nodes recognize each other
    NodeCa,
    /// Signs the server certificates that clients verify
    HubCa,
    /// Signs access to the hub's own storage
    Storage,
    /// Signs the certificates that the hub issues to devices
    DeviceCa,
}

/// Keys with a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SwitchedKey {
    /// Signs the server certificates that clients verify
    HubCa,
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct StepArgs {
    /// Key to renew
    #[arg(value_name = "KEY", value_enum)]
    pub key: Key,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct SwitchArgs {
    /// Key to switch
    #[arg(value_name = "KEY", value_enum)]
    pub key: SwitchedKey,
    /// Let the old hub-ca sign the server certificate again
    #[arg(long)]
    pub back: bool,
    /// Confirm that the devices have the new ca.pem
    #[arg(long, conflicts_with = "back")]
    pub force: bool,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct EndArgs {
    /// Key whose old version ends
    #[arg(value_name = "KEY", value_enum)]
    pub key: Key,
    /// End it even if nodes or devices may still need it
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct LockOutArgs {
    /// Ids of the nodes that stay, separated by commas; they must run, and be a majority
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    pub keep: Vec<NodeId>,
    #[command(flatten)]
    pub list: ListArgs,
}

pub async fn run(command: &KeyCommand) -> Result<(), CommandError> {
    match command {
        KeyCommand::List(args) => show(&args.connection.rest()?.keys().await?, args.json),
        KeyCommand::Renew(args) => change(args.key, "renew", &args.list).await,
        KeyCommand::Switch(args) => {
            let step = match (args.back, args.force) {
                (true, _) => "switch-back",
                (false, true) => "force-switch",
                (false, false) => "switch",
            };
            change(Key::HubCa, step, &args.list).await
        }
        KeyCommand::End(args) => {
            change(args.key, if args.force { "force-end" } else { "end" }, &args.list).await
        }
        KeyCommand::Devices(args) => devices(args).await,
        KeyCommand::LockOut(args) => lock_out(args).await,
    }
}

async fn lock_out(LockOutArgs { keep, list }: &LockOutArgs) -> Result<(), CommandError> {
    let rest = list.connection.rest()?;
    let before = find_node_authority(&rest.keys().await?).and_then(|key| key.created);
    let is_done = |key: &KeyStatus| key.old.is_none() && key.created != before;
    let keys = confirm_end(&rest, rest.lock_out(keep).await, is_done).await?;
    eprintln!("locked out all nodes except {}", join_ids(keep, ", "));
    hint(
        "The new join token is in DIR/join-token. Now renew the other keys, as docs/operations/keys.md says.",
    );
    show(&keys, list.json)
}

/// The nodes replace their connections when a node-ca ends, so the response of the leader can get lost on its way to the
/// node that got the request. The state of the key then shows the outcome.
async fn confirm_end(
    rest: &RestClient,
    result: Result<KeyList, ClientError>,
    is_done: impl Fn(&KeyStatus) -> bool,
) -> Result<KeyList, ClientError> {
    if matches!(result, Err(ClientError::Refused { status: 500, .. })) {
        for _ in 0..CHECKS_MAX {
            match rest.keys().await {
                Ok(keys) if find_node_authority(&keys).is_some_and(&is_done) => return Ok(keys),
                _ => tokio::time::sleep(CHECK_EVERY).await,
            }
        }
    }
    result
}

fn find_node_authority(keys: &KeyList) -> Option<&KeyStatus> {
    keys.keys.iter().find(|key| key.name == "node-ca")
}

async fn change(key: Key, step: &str, args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut result = rest.change_key(&label(key), step).await;
    if key == Key::NodeCa && step != "renew" {
        result = confirm_end(&rest, result, |key| key.old.is_none()).await;
    }
    let keys = result?;
    if step == "renew" {
        hint(match key {
            Key::JoinToken => "The new token is in DIR/join-token of every node.",
            Key::NodeCa => "The nodes use the new authority from now on.",
            Key::HubCa => {
                "Copy DIR/ca.pem to all devices and programs, then run `ironhub key switch hub-ca`."
            }
            Key::Storage => "The new connection strings are in DIR/hub.env of every node.",
            Key::DeviceCa => {
                "Give other servers the output of `ironhub enrollment certificate authority`."
            }
        });
    }
    show(&keys, args.json)
}

fn show(keys: &KeyList, json: bool) -> Result<(), CommandError> {
    note_missing_nodes(&keys.missing_nodes);
    if json {
        return print_json(keys);
    }
    let rows = keys
        .keys
        .iter()
        .map(|key| [row(key), Vec::from_iter(key.expires.map(|time| time.iso8601()))].concat());
    table::print(&["KEY", "CREATED", "OLD KEY", "STATE", "EXPIRES"], rows)
}

fn row(key: &KeyStatus) -> Vec<String> {
    let refusals = key.refusals.iter().flatten().count();
    let state = match (&key.old, key.switched) {
        (None, _) => String::new(),
        (_, Some(false)) => "both trusted, the old one signs".into(),
        _ if refusals > 0 => {
            format!("the new one signs; clients at {refusals} addresses refuse it")
        }
        (_, Some(true)) => "the new one signs".into(),
        (Some(old), _) if !old.nodes.is_empty() => {
            format!("node {} needs the old one", join_ids(&old.nodes, ", "))
        }
        (Some(old), _) if old.last_used.is_some() => {
            format!("old key used {}", format_time(old.last_used))
        }
        _ => "both valid".into(),
    };
    let old = key.old.as_ref().and_then(|old| old.created);
    vec![key.name.clone(), format_time(key.created), format_time(old), state]
}

async fn devices(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let keys = rest.keys().await?;
    if !keys.keys.iter().any(|key| key.switched == Some(true)) {
        let why = "the hub can tell only after `ironhub key switch hub-ca` which devices accept the new one";
        return Err(CommandError::Refused(why.into()));
    }
    note_missing_nodes(&keys.missing_nodes);
    let mut all = Vec::new();
    let mut continuation = None;
    loop {
        let (page, next) = rest.unverified_devices(continuation.as_deref()).await?;
        if args.json {
            all.extend(page);
        } else {
            for device in &page {
                let columns = ["deviceId", "connectionState", "lastActivityTime"];
                println(&columns.map(|name| text(&device[name])).join("\t"))?;
            }
        }
        continuation = next;
        if continuation.is_none() {
            break;
        }
    }
    if args.json { print_json(&Value::Array(all)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use ironhub_api::replies::keys::OldKey;

    use super::*;

    #[test]
    fn the_state_says_who_needs_the_old_key() {
        for (needed_by, switched, refusals, expected) in [
            (None, None, None, ""),
            (Some(vec![]), None, None, "both valid"),
            (Some(vec![2, 3]), None, None, "node 2, 3 needs the old one"),
            (Some(vec![]), Some(false), None, "both trusted, the old one signs"),
            (Some(vec![]), Some(true), Some([].into()), "the new one signs"),
            (
                Some(vec![]),
                Some(true),
                Some([("10.0.0.9".into(), 7)].into()),
                "the new one signs; clients at 1 addresses refuse it",
            ),
        ] {
            let old = needed_by
                .map(|nodes| nodes.into_iter().map(NodeId).collect())
                .map(|nodes| OldKey { nodes, ..OldKey::default() });
            let key = KeyStatus { old, switched, refusals, ..KeyStatus::default() };
            assert_eq!(row(&key)[3], expected, "{key:?}");
        }
    }
}
