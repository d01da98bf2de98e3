//! `ironhub console`: opens the web console of a hub in the browser of this machine.
//!
//! Browsers do not trust the hub's own certificate authority, and people should not make them: it could then imitate any web
//! site. This command therefore stands between both. It also keeps the key away from the browser, and it still answers when
//! the hub does not.

mod gateway;

use std::io::{BufRead, IsTerminal};
use std::net::{SocketAddr, ToSocketAddrs};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpListener;

use super::CommandError;
use super::connection::ConnectionArgs;
use super::output::println;
use gateway::Gateway;

pub const DEFAULT_ADDRESS: &str = "127.0.0.1:9601";
/// Validity of a link that is passed to a browser. Other users of the machine can see it in the list of processes.
const BROWSER_LINK_TIME: Duration = Duration::from_secs(60);
/// Validity of a link that is only printed.
const PRINTED_LINK_TIME: Duration = Duration::from_secs(3600);
/// Interval between checks whether the hub of `ironhub serve` is ready.
const READY_CHECK: Duration = Duration::from_millis(100);

const EXAMPLES: &str = "\
Open the console of the hub on this machine, or of a saved hub:
  ironhub console
  ironhub console --profile production

On a server, print the link and the ssh command that makes it work on your computer:
  ironhub console --no-open

A link signs in one browser. The command must keep running. For a team, see
docs/features/console.md.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ConsoleArgs {
    /// Loopback address for the browser; if its port is in use, a free one is taken
    #[arg(long, value_name = "ADDR", default_value = DEFAULT_ADDRESS, value_parser = parse_address)]
    pub listen: SocketAddr,
    /// Only print the link
    #[arg(long)]
    pub no_open: bool,
    /// Admin listener of a node, which tells the state of the nodes while the hub is down [env: IRONHUB_ADMIN] [default:
    /// the one in DIR/listeners.json]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Accepts only loopback addresses, because the connection to the browser is not encrypted.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let address = text.to_socket_addrs().ok().and_then(|mut all| all.next());
    address.filter(|address| address.ip().is_loopback()).ok_or_else(|| {
        format!("must be a loopback address such as {DEFAULT_ADDRESS}; other machines use https://HUB/console")
    })
}

/// Serves the console until the process is ended.
pub async fn run(args: &ConsoleArgs) -> Result<(), CommandError> {
    args.connection.rest()?;
    let (listener, gateway) = listen(args.listen, &args.connection, args.admin.clone()).await?;
    let is_remote = std::env::var_os("SSH_CONNECTION").is_some();
    let opens = !args.no_open && !is_remote && has_desktop();
    let link = gateway.create_link(if opens { BROWSER_LINK_TIME } else { PRINTED_LINK_TIME });
    println(&link)?;
    if is_remote {
        let port = listener.local_addr()?.port();
        eprintln!(
            "To open this link on your computer, first run there: ssh -N -L {port}:localhost:{port} SERVER"
        );
    }
    if opens {
        open_browser(&link);
    }
    if std::io::stdin().is_terminal() {
        eprintln!("The link works once. Press Enter for a new one, and Ctrl-C to end the console.");
        let gateway = gateway.clone();
        std::thread::spawn(move || {
            let mut lines = std::io::stdin().lock().lines().map_while(Result::ok);
            lines.try_for_each(|_| println(&gateway.create_link(PRINTED_LINK_TIME)))
        });
    }
    gateway.serve(listener).await;
    Ok(())
}

/// Does the work of the command in a thread of `ironhub serve`, and prints the link when the node is ready.
pub fn run_beside_node(
    address: SocketAddr,
    data_dir: std::path::PathBuf,
    is_ready: impl Fn() -> bool + Send + 'static,
) {
    let connection = ConnectionArgs { data_dir: Some(data_dir), ..ConnectionArgs::default() };
    std::thread::spawn(move || {
        while !is_ready() {
            std::thread::sleep(READY_CHECK);
        }
        let served = super::run_client(async {
            let (listener, gateway) = listen(address, &connection, None).await?;
            eprintln!("\nOpen the console: {}", gateway.create_link(PRINTED_LINK_TIME));
            eprintln!("The link works once. `ironhub console` opens it again.\n");
            gateway.serve(listener).await;
            Ok(())
        });
        if let Err(error) = served {
            eprintln!("the console is not available: {error}");
        }
    });
}

async fn listen(
    address: SocketAddr,
    connection: &ConnectionArgs,
    admin: Option<String>,
) -> Result<(TcpListener, Arc<Gateway>), CommandError> {
    let listener = match TcpListener::bind(address).await {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            TcpListener::bind((address.ip(), 0)).await
        }
        bound => bound,
    };
    let listener = listener
        .map_err(|error| CommandError::Refused(format!("cannot listen on {address}: {error}")))?;
    let gateway = Gateway::new(listener.local_addr()?, connection.clone(), admin);
    Ok((listener, Arc::new(gateway)))
}

fn has_desktop() -> bool {
    let variables = ["BROWSER", "DISPLAY", "WAYLAND_DISPLAY"];
    cfg!(target_os = "macos") || variables.iter().any(|name| std::env::var_os(name).is_some())
}

/// A failure is no error, because the link is also printed.
fn open_browser(link: &str) {
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut browser = Command::new(std::env::var_os("BROWSER").unwrap_or(default.into()));
    browser.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    std::thread::spawn(move || browser.status());
}
