//! Starts and stops a private instance of mosquitto or RabbitMQ.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rumqttc::{Connect, Packet, Subscribe};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::coordinator::Setup;
use crate::mqtt::Qos;
use crate::plan::Protocol;
use crate::scenario::SAMPLE_INTERVAL;
use crate::session::{self, Transport};

/// RabbitMQ needs about ten seconds on a free core.
const START_TIMEOUT: Duration = Duration::from_secs(300);

const QUEUE_DEFINITIONS: &str = r#"{
  "vhosts": [{"name": "/"}],
  "users": [{"name": "guest", "password": "guest", "tags": ""}],
  "permissions": [{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
  "queues": [{"name": "telemetry", "vhost": "/", "durable": true, "auto_delete": false,
              "arguments": {"x-queue-type": "quorum"}}]
}"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PeerKind {
    Mosquitto,
    Rabbitmq,
}

impl PeerKind {
    /// The first one is the default.
    pub fn protocols(self) -> &'static [Protocol] {
        match self {
            Self::Mosquitto => &[Protocol::Mqtt, Protocol::MqttTcp],
            Self::Rabbitmq => &[Protocol::Amqp],
        }
    }

    pub fn note(self) -> &'static str {
        match self {
            Self::Mosquitto => {
                "mosquitto keeps each message in memory for an offline subscriber. Ironhub syncs it to disk."
            }
            Self::Rabbitmq => {
                "RabbitMQ stores each message in a quorum queue. Both brokers sync it to disk."
            }
        }
    }

    pub fn find_program(self, given: Option<PathBuf>) -> anyhow::Result<PathBuf> {
        // /usr/sbin/rabbitmq-server would change to the user and the directories of the system service.
        let (default, package) = match self {
            Self::Mosquitto => ("/usr/sbin/mosquitto", "mosquitto"),
            Self::Rabbitmq => ("/usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server"),
        };
        let program = given.unwrap_or(default.into());
        ensure!(
            program.is_file(),
            "{} not found; install the package {package}, or use --program",
            program.display()
        );
        Ok(std::path::absolute(program)?)
    }
}

/// A running broker. Dropping it kills its processes and deletes its files.
pub struct Peer {
    directory: PathBuf,
    /// Each process leads its own process group. The broker is the last one.
    processes: Vec<Child>,
    port: u16,
    /// The process that is measured.
    pid: u32,
}

impl Peer {
    /// Returns when the broker accepts messages.
    pub async fn start(
        kind: PeerKind,
        program: &Path,
        parent: &Path,
        is_plain: bool,
    ) -> anyhow::Result<Self> {
        let name = format!("ironhub-loadtest-{:08x}", rand::random::<u32>());
        let directory = std::path::absolute(parent.join(name))?;
        let created = fs::DirBuilder::new().mode(0o700).create(&directory);
        created
            .with_context(|| format!("cannot create {}; use --peer-dir", directory.display()))?;
        let [port, second_port, third_port] = free_ports()?;
        let mut peer = Self { directory, processes: Vec::new(), port, pid: 0 };
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        fs::write(peer.directory.join("cert.pem"), certified.cert.pem())?;
        fs::write(peer.directory.join("key.pem"), certified.signing_key.serialize_pem())?;
        let started = match kind {
            PeerKind::Mosquitto => peer.start_mosquitto(program, second_port, is_plain).await,
            PeerKind::Rabbitmq => peer.start_rabbitmq(program, second_port, third_port).await,
        };
        started.with_context(|| {
            let log = fs::read_to_string(peer.directory.join("log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(20)..].join("\n");
            format!("{} did not start. Its log ends with:\n{tail}\ncause", program.display())
        })?;
        Ok(peer)
    }

    /// Returns the options for measuring this broker with the same generator as the hub.
    pub fn setup(&self, hub: &Setup) -> Setup {
        let mut setup =
            Setup { create: false, pid: vec![self.pid], metrics: Vec::new(), ..hub.clone() };
        (setup.hub.mqtt_port, setup.hub.mqtts_port, setup.hub.amqps_port) =
            (self.port, self.port, self.port);
        let access = &mut setup.hub.access;
        access.host = vec![Ipv4Addr::LOCALHOST.to_string()];
        access.ca = Some(self.directory.join("cert.pem"));
        access.server_name = Some("localhost".to_owned());
        access.no_auth = true;
        setup
    }

    async fn start_mosquitto(
        &mut self,
        program: &Path,
        setup_port: u16,
        is_plain: bool,
    ) -> anyhow::Result<()> {
        let tls = if is_plain { "" } else { "certfile cert.pem\nkeyfile key.pem\n" };
        // `user root` only prevents root from changing to a user who cannot read the directory.
        let configuration = format!(
            "user root\nallow_anonymous true\npersistence false\nmax_queued_messages 0\nset_tcp_nodelay true\n\
             connection_messages false\nlistener {} 127.0.0.1\n{tls}listener {setup_port} 127.0.0.1\n",
            self.port
        );
        fs::write(self.directory.join("mosquitto.conf"), configuration)?;
        self.pid = self.spawn(Command::new(program).args(["-c", "mosquitto.conf"]))?;
        // Without a subscription, mosquitto would discard the messages.
        let mut stream = Transport::Plain(self.wait_for_port(setup_port).await?);
        session::log_in(&mut stream, Connect { clean_session: false, ..Connect::new("keeper") })
            .await?;
        let filter = Subscribe::new("devices/+/messages/events/#", Qos::AtLeastOnce);
        session::send(&mut stream, &Packet::Subscribe(Subscribe { pkid: 1, ..filter })).await?;
        stream.read_exact(&mut [0; 5]).await.context("no SUBACK")?;
        session::disconnect(stream).await;
        Ok(())
    }

    async fn start_rabbitmq(
        &mut self,
        program: &Path,
        epmd_port: u16,
        node_port: u16,
    ) -> anyhow::Result<()> {
        let directory = self.directory.clone();
        let path = directory.display();
        let configuration = format!(
            "listeners.tcp = none\nlisteners.ssl.default = 127.0.0.1:{}\nssl_options.certfile = {path}/cert.pem\n\
             ssl_options.keyfile = {path}/key.pem\nssl_options.verify = verify_none\n\
             distribution.listener.interface = 127.0.0.1\nload_definitions = {path}/definitions.json\n",
            self.port
        );
        fs::write(directory.join("rabbitmq.conf"), configuration)?;
        fs::write(directory.join("definitions.json"), QUEUE_DEFINITIONS)?;
        fs::write(directory.join("plugins"), "[rabbitmq_amqp1_0].")?;
        // Otherwise Erlang would start a name server that listens on all interfaces and never ends.
        self.spawn(Command::new("epmd").args([
            "-address",
            "127.0.0.1",
            "-port",
            &epmd_port.to_string(),
        ]))?;
        self.wait_for_port(epmd_port).await?;
        let mut command = Command::new(program);
        for (name, file) in [
            ("HOME", ""),
            ("RABBITMQ_CONF_ENV_FILE", "none"),
            ("RABBITMQ_CONFIG_FILE", "rabbitmq.conf"),
            ("RABBITMQ_ADVANCED_CONFIG_FILE", "none.config"),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", "plugins"),
            ("RABBITMQ_MNESIA_BASE", "data"),
            ("RABBITMQ_LOG_BASE", "logs"),
            ("RABBITMQ_PID_FILE", "pid"),
        ] {
            command.env(name, directory.join(file));
        }
        command.env("RABBITMQ_NODENAME", "loadtest@localhost").env("RABBITMQ_LOGS", "-");
        command
            .env("ERL_EPMD_PORT", epmd_port.to_string())
            .env("RABBITMQ_DIST_PORT", node_port.to_string());
        self.spawn(&mut command)?;
        self.wait_for_port(self.port).await?;
        self.pid = fs::read_to_string(directory.join("pid"))?.trim().parse()?;
        Ok(())
    }

    fn spawn(&mut self, command: &mut Command) -> anyhow::Result<u32> {
        let log = File::options().create(true).append(true).open(self.directory.join("log"))?;
        command.current_dir(&self.directory).process_group(0).stdin(Stdio::null());
        // Ends the broker even if this program is killed.
        #[cfg(target_os = "linux")]
        // SAFETY: the closure makes one system call, which takes only integers.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM);
                Ok(())
            });
        }
        let process = command.stdout(log.try_clone()?).stderr(log).spawn();
        let process =
            process.with_context(|| format!("cannot run {}", command.get_program().display()))?;
        let pid = process.id();
        self.processes.push(process);
        Ok(pid)
    }

    async fn wait_for_port(&mut self, port: u16) -> anyhow::Result<TcpStream> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
                return Ok(stream);
            }
            for process in &mut self.processes {
                ensure!(process.try_wait()?.is_none(), "the process has ended");
            }
            ensure!(Instant::now() < deadline, "no listener after {} s", START_TIMEOUT.as_secs());
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            if matches!(process.try_wait(), Ok(None)) {
                // SAFETY: takes only integers. The id is still that of our child, because it was not reaped.
                unsafe { libc::killpg(process.id() as libc::pid_t, libc::SIGKILL) };
                let _ = process.wait();
            }
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn free_ports() -> std::io::Result<[u16; 3]> {
    let [first, second, third] = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let listeners = [first?, second?, third?];
    let [first, second, third] = listeners.each_ref().map(TcpListener::local_addr);
    Ok([first?.port(), second?.port(), third?.port()])
}
