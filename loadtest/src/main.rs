//! Load generator for Ironhub and other MQTT 3.1.1 brokers.
//!
//! Uses only public protocols and shares no code with the broker, so that it does not repeat the broker's errors. Each
//! subcommand is a module of [`scenario`]. For `run`, start reading at [`plan`], then [`coordinator`] and [`engine`].

// Unlike those of `std`, these macros do not panic if the reader has closed the pipe.
#[macro_use(eprintln, print, println)]
extern crate anstream;

use std::process::ExitCode;

use clap::Parser as _;

mod channel;
mod coordinator;
mod duration;
mod engine;
mod gateway_api;
mod http;
mod hub;
mod mqtt;
mod page;
mod plan;
mod process;
mod registry;
mod report;
mod results;
mod sas;
mod scenario;
mod service;
mod session;
mod target;
mod template;
mod timer;
mod tls;
mod verdict;
mod websocket;

/// The AMQP library allocates for each field of an event. With the system's allocator, this took a seventh of the CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  ironhub-loadtest run telemetry consumers --rate 2000 --data-dir /var/lib/ironhub --create --html run.html
  ironhub-loadtest run fleet.toml --data-dir /var/lib/ironhub --create --pid $(pgrep -x ironhub)
  ironhub-loadtest compare mosquitto --data-dir /var/lib/ironhub --create --pid $(pgrep -x ironhub)
  ironhub-loadtest d2c --data-dir /var/lib/ironhub --create --pid $(pgrep -x ironhub)
  ironhub-loadtest topics --data-dir /var/lib/ironhub --create --subscribers 100 --pid $(pgrep -x ironhub)
  ironhub-loadtest connect --tls --data-dir /var/lib/ironhub --create --connections 10000 --pid $(pgrep -x ironhub)
  ironhub-loadtest registry --data-dir /var/lib/ironhub --devices 1000000 --pid $(pgrep -x ironhub)
  ironhub-loadtest disk --dir /var/lib/ironhub

Exit status: 0 on success, 1 if messages, connections or thresholds failed or the run could not start, 2 for invalid
options. The report is printed to standard output, and progress to standard error.";

/// Load generator for Ironhub and other MQTT 3.1.1 brokers
#[derive(Debug, clap::Parser)]
#[command(name = "ironhub-loadtest", version, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, clap::Subcommand)]
enum Scenario {
    Run(Box<scenario::run::RunArgs>),
    Compare(Box<scenario::compare::CompareArgs>),
    Report(scenario::render::ReportArgs),
    Agent(Box<scenario::agent::AgentArgs>),
    D2c(Box<scenario::d2c::D2cArgs>),
    Topics(Box<scenario::topics::TopicsArgs>),
    Gateway(Box<scenario::gateway::GatewayArgs>),
    Connect(Box<scenario::connect::ConnectArgs>),
    Disk(scenario::disk::DiskArgs),
    Registry(Box<scenario::registry::RegistryArgs>),
    Sink(scenario::sink::SinkArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(anyhow::Error::from)
        .and_then(|runtime| {
            runtime.block_on(async {
                match cli.scenario {
                    Scenario::Run(args) => scenario::run::run(*args).await,
                    Scenario::Compare(args) => scenario::compare::run(*args).await,
                    Scenario::Report(args) => scenario::render::run(args),
                    Scenario::Agent(args) => scenario::agent::run(*args).await,
                    Scenario::D2c(args) => scenario::d2c::run(*args).await,
                    Scenario::Topics(args) => scenario::topics::run(*args).await,
                    Scenario::Gateway(args) => scenario::gateway::run(*args).await,
                    Scenario::Connect(args) => scenario::connect::run(*args).await,
                    Scenario::Disk(args) => scenario::disk::run(args).await,
                    Scenario::Registry(args) => scenario::registry::run(*args).await,
                    Scenario::Sink(args) => scenario::sink::run(args).await,
                }
            })
        });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn durations_have_the_syntax_of_the_hub() {
        for option in [
            "run telemetry --duration",
            "run telemetry --warmup",
            "run telemetry --timeout",
            "run reconnect --every",
            "d2c --duration",
            "d2c --warmup",
            "connect --hold",
            "connect --keep-alive",
            "disk --duration",
        ] {
            for (value, is_valid) in
                [("2", true), ("2s", true), ("3000ms", true), ("2M", false), ("soon", false)]
            {
                let line = format!("ironhub-loadtest {option} {value}");
                assert_eq!(Cli::try_parse_from(line.split(' ')).is_ok(), is_valid, "{line}");
            }
        }
    }
}
