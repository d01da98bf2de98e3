//! Compares the gateway API with MQTT: the same messages, sent in turn over both.

use std::fmt::Write as _;

use anyhow::ensure;

use super::compare::median;
use super::d2c::{self, D2cArgs};
use crate::hub::{GATEWAY_VARIABLE, Hub};
use crate::plan::{GATEWAY_WINDOW_MAX, Protocol};
use crate::report::{D2cReport, group_digits, row};

const EXAMPLES: &str = "\
Example, with a hub that was started with --gateway-listen 127.0.0.1:7443:
  ironhub policy create adapter --rights GatewayConnect
  export IRONHUB_GATEWAY=\"$(ironhub policy show adapter)\"
  ironhub-loadtest gateway --data-dir DIR --create --pid PID
  ironhub-loadtest gateway --data-dir DIR --pid PID --rate 2000        # latency at a constant rate

Both protocols use TLS. The devices share one stream of the gateway API for each of --threads.";

/// Compare telemetry through the gateway API with MQTT
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct GatewayArgs {
    /// Address of the hub's listener for adapters
    #[arg(long, default_value = "127.0.0.1", value_name = "HOST[:PORT]")]
    gateway: String,
    /// Connection string of a policy with the permission GatewayConnect
    #[arg(long, value_name = "STRING", env = GATEWAY_VARIABLE, hide_env_values = true)]
    gateway_connection_string: String,
    /// Number of measurements of each protocol
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    #[command(flatten)]
    d2c: D2cArgs,
}

/// Returns true if there were no errors.
pub async fn run(args: GatewayArgs) -> anyhow::Result<bool> {
    let mut d2c = args.d2c;
    ensure!(!d2c.target.access.no_auth, "--no-auth cannot be used with the gateway API");
    d2c.target.tls = true;
    d2c.window = Some(d2c.window().min(GATEWAY_WINDOW_MAX));
    let mut mqtt_setup = d2c.setup();
    let mqtt_plan = d2c.plan()?;
    let mut gateway_setup = mqtt_setup.clone();
    gateway_setup.create = false;
    gateway_setup.hub.access.host = vec![args.gateway];
    gateway_setup.hub.gateway_connection_string = Some(args.gateway_connection_string);
    let mut gateway_plan = mqtt_plan.clone();
    gateway_plan.loads[0].protocol = Protocol::Gateway;
    // Finds mistakes in the options before the first round.
    gateway_plan.check()?;
    Hub::new(&gateway_setup.hub, &gateway_plan, false)?;
    let mut mqtt = Vec::new();
    let mut gateway = Vec::new();
    for _ in 0..args.rounds {
        mqtt.push(d2c::measure(&mqtt_setup, &mqtt_plan).await?);
        mqtt_setup.create = false;
        gateway.push(d2c::measure(&gateway_setup, &gateway_plan).await?);
    }
    if d2c.json {
        println!("{}", serde_json::json!({ "mqtt": mqtt, "gateway": gateway }));
    } else {
        print!("{}", comparison(&mqtt, &gateway));
    }
    Ok(mqtt.iter().chain(&gateway).all(|report| report.errors.total() == 0))
}

/// Formats the medians of all rounds, and their ratios.
fn comparison(mqtt: &[D2cReport], gateway: &[D2cReport]) -> String {
    let mut out = String::new();
    if let Some(D2cReport { devices, size, window, rate, .. }) = mqtt.first() {
        let pace = rate.map_or(format!("window {window}"), |rate| format!("{rate} messages/s"));
        let _ = writeln!(out, "{devices} devices, {size} bytes, {pace}, {} rounds", mqtt.len());
    }
    row(&mut out, "", &format!("{:>12}{:>12}{:>10}", "MQTT", "gateway", "ratio"));
    type Value = fn(&D2cReport) -> Option<f64>;
    let values: [(&str, Value); 4] = [
        ("messages/s", |report| Some(report.acked_per_second)),
        ("CPU-s/million", |report| report.processes.as_ref()?.cpu_seconds_per_million),
        ("p50 ms", |report| Some(report.latency_ms.as_ref()?.p50)),
        ("p99 ms", |report| Some(report.latency_ms.as_ref()?.p99)),
    ];
    for (label, value) in values {
        let (Some(native), Some(adapter)) =
            (median(mqtt.iter().map(value)), median(gateway.iter().map(value)))
        else {
            continue;
        };
        let ratio = adapter / native;
        let text =
            format!("{:>12}{:>12}{ratio:>10.2}", format_value(native), format_value(adapter));
        row(&mut out, label, &text);
    }
    row(&mut out, "errors", &format!("{:>12}{:>12}", count_errors(mqtt), count_errors(gateway)));
    for report in mqtt.iter().chain(gateway).filter(|report| report.errors.total() > 0) {
        out.push_str(&report.text());
    }
    out
}

fn format_value(value: f64) -> String {
    if value >= 1000.0 { group_digits(value as u64) } else { format!("{value:.2}") }
}

fn count_errors(reports: &[D2cReport]) -> u64 {
    reports.iter().map(|report| report.errors.total()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::sample;

    #[test]
    fn compares_the_medians_of_all_rounds() {
        let at = |rate| D2cReport { acked_per_second: rate, ..sample() };
        let text = comparison(
            &[at(5_000.0), at(1.0), at(4_000.0)],
            &[at(2_000.0), at(9_000.0), at(1_000.0)],
        );
        assert!(text.starts_with("3 devices, 256 bytes, window 16, 3 rounds\n"), "{text}");
        let words = |label: &str| -> Vec<String> {
            let line = text.lines().find(|line| line.trim().starts_with(label)).unwrap_or_default();
            line.split_whitespace().map(str::to_owned).collect()
        };
        assert_eq!(words("messages/s"), ["messages/s", "4,000", "2,000", "0.50"]);
        assert_eq!(words("CPU-s/million"), ["CPU-s/million", "4.00", "4.00", "1.00"]);
        assert_eq!(words("errors"), ["errors", "6", "6"]);
    }
}
