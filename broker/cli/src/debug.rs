//! `ironhub debug bundle`: collects the state of all nodes in one text, for reports of problems. It contains no keys,
//! tokens, connection strings or data of devices.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use clap::{Args, Subcommand};
use ironhub_client::admin;

use super::CommandError;
use super::connection::LocalArgs;
use super::output::println;

/// Port of the admin listener on other nodes, unless this node uses another one.
const ADMIN_PORT: &str = "9600";
/// Reports of each node.
const REPORTS: [&str; 3] = ["/health/ready", "/cluster", "/metrics"];
/// Files of the data directory that contain no secrets.
const PUBLIC_FILES: [&str; 2] = ["node.json", "listeners.json"];
/// Files of the kernel that describe the machine and the limits of the process.
const MACHINE_FILES: [&str; 8] = [
    "/proc/version",
    "/proc/loadavg",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/self/limits",
    "/sys/fs/cgroup/memory.max",
    "/sys/fs/cgroup/cpu.max",
];
/// Variables whose values are shown. All others could contain credentials.
const PUBLIC_VARIABLES: [&str; 12] = [
    "IRONHUB_ADVERTISE",
    "IRONHUB_ADMIN_LISTEN",
    "IRONHUB_CLUSTER_LISTEN",
    "IRONHUB_DATA_DIR",
    "IRONHUB_HOSTNAME",
    "IRONHUB_HUB_PARTITIONS",
    "IRONHUB_JOIN",
    "IRONHUB_LOG",
    "IRONHUB_NODE_ID",
    "IRONHUB_PROXY_PROTOCOL",
    "IRONHUB_WORKERS",
    "IRONHUB_ZONE",
];

const EXAMPLES: &str = "\
Save the state of all nodes in a file:
  ironhub debug bundle > bundle.txt

In Kubernetes, add the logs of the pods:
  kubectl exec hub-1 -c ironhub -- ironhub debug bundle > bundle.txt
  kubectl logs --prefix --tail 10000 -l app.kubernetes.io/component=node >> bundle.txt

Logs can contain the ids and addresses of devices. The bundle itself does not.";

#[derive(Clone, Debug, Subcommand)]
pub enum DebugCommand {
    /// Print the state of all nodes, without secrets
    #[command(after_help = EXAMPLES)]
    Bundle(BundleArgs),
}

#[derive(Clone, Debug, Args)]
pub struct BundleArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    /// Admin listener of a node [env: IRONHUB_ADMIN] [default: the one in DIR/listeners.json]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
}

pub async fn run(command: &DebugCommand) -> Result<(), CommandError> {
    let DebugCommand::Bundle(args) = command;
    let selection = args.local.select()?;
    let mut bundle = Bundle::default();
    bundle.add("version", env!("CARGO_PKG_VERSION"));
    for file in MACHINE_FILES {
        if let Ok(text) = fs::read_to_string(file) {
            bundle.add(file, &text);
        }
    }
    bundle.add("environment", &environment(std::env::vars()));
    let dir = selection.dir();
    for file in PUBLIC_FILES {
        if let Ok(text) = fs::read_to_string(dir.join(file)) {
            bundle.add(file, &text);
        }
    }
    bundle.add("files in the data directory", &sizes(dir));
    let own = args.admin.clone().or_else(|| selection.admin());
    let Some(own) = own else {
        bundle.add("nodes", "no admin listener found; set --admin HOST:PORT");
        return println(&bundle.0);
    };
    for address in nodes(&own).await {
        for path in REPORTS {
            let report = match admin::get(&address, path).await {
                Ok(body) => String::from_utf8_lossy(&body).into_owned(),
                // A node that is not ready answers with an error that contains the reasons.
                Err(error) => error.to_string(),
            };
            bundle.add(&format!("http://{address}{path}"), &report);
        }
    }
    println(&bundle.0)
}

/// The admin listeners of all nodes that this node knows, itself included.
async fn nodes(own: &str) -> Vec<String> {
    let mut addresses = vec![own.to_owned()];
    let status = ironhub_client::cluster::admin_status(own).await.unwrap_or_default();
    let port = own.rsplit_once(':').map_or(ADMIN_PORT, |(_, port)| port);
    let others =
        status.nodes.iter().filter(|node| !node.address.is_empty()).map(|node| node.listener(port));
    addresses.extend(others.filter(|address| address != own));
    addresses
}

/// Sections with headings, like the output of `tail` for several files.
#[derive(Default)]
struct Bundle(String);

impl Bundle {
    fn add(&mut self, name: &str, text: &str) {
        let _ = writeln!(self.0, "==> {name} <==\n{}\n", text.trim_end());
    }
}

/// Lists the hub's variables. Values that can be secret are replaced.
fn environment(variables: impl Iterator<Item = (String, String)>) -> String {
    let own: BTreeMap<_, _> = variables.filter(|(name, _)| name.starts_with("IRONHUB_")).collect();
    let mut text = String::new();
    for (name, value) in &own {
        let value = if PUBLIC_VARIABLES.contains(&name.as_str()) { value } else { "(set)" };
        text += &format!("{name}={value}\n");
    }
    text
}

/// The size of each file, and the number of files and their size in each directory. Names below these directories can
/// contain ids of devices.
fn sizes(dir: &Path) -> String {
    let Ok(entries) = fs::read_dir(dir) else { return format!("cannot read {}", dir.display()) };
    let mut lines: Vec<String> = entries
        .flatten()
        .map(|entry| {
            let (files, bytes) = total(&entry.path());
            format!("{bytes:>15} bytes in {files} files  {}", entry.file_name().to_string_lossy())
        })
        .collect();
    lines.sort_by(|a, b| b.cmp(a));
    lines.join("\n")
}

fn total(path: &Path) -> (u64, u64) {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|entry| total(&entry.path())).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1))
        }
        Ok(metadata) => (1, metadata.len()),
        Err(_) => (0, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_unknown_variables_are_hidden() {
        let variables = [
            ("IRONHUB_UPLOAD_KEY", "secret"),
            ("IRONHUB_SERVICE_CONNECTION_STRING", "SharedAccessKey=secret"),
            ("IRONHUB_NODE_ID", "2"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        let shown = environment(variables.map(|(a, b)| (a.to_owned(), b.to_owned())).into_iter());
        assert!(
            shown.contains("IRONHUB_NODE_ID=2\n") && shown.contains("IRONHUB_UPLOAD_KEY=(set)")
        );
        assert!(!shown.contains("secret") && !shown.contains("AWS"), "{shown}");
    }
}
