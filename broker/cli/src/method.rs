//! `ironhub method invoke`: calls a direct method on one or more devices.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use ironhub_api::replies::identities::MethodResult;
use ironhub_client::{ClientError, MethodRequest, Target};
use serde_json::{Value, json};

use super::connection::ConnectionArgs;
use super::duration::seconds;
use super::json_argument::parse_json_value;
use super::output::{escape, print_json};
use super::progress_bar::style;
use super::{CommandError, table};

/// Maximum number of concurrent calls.
const CALLS_MAX: usize = 32;
/// Minimum number of devices for which a progress bar is shown.
const PROGRESS_FROM: usize = 4;
/// By convention, devices use HTTP status codes: 400 and higher mean that the method failed.
const STATUS_FAILED: i32 = 400;

const EXAMPLES: &str = "\
Call a direct method and print the response:
  ironhub method invoke reboot dev1 --payload '{\"delay\":5}'";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum MethodCommand {
    /// Call a direct method on one or more devices
    #[command(after_help = INVOKE_EXAMPLES)]
    Invoke(InvokeArgs),
}

const INVOKE_EXAMPLES: &str = "\
Wait up to a minute for the device to connect, and then 10 s for the response:
  ironhub method invoke reboot dev1 --payload '{\"delay\":5}' --connect-timeout 1m --timeout 10s

Call a direct method on all devices, 32 at a time:
  ironhub method invoke reboot $(ironhub device list | cut -f1)

Print only the payload of the response:
  ironhub method invoke getStatus dev1 --json | jq '.[0].payload'

The exit code is 1 if a call failed or a device responded with a status of 400 or higher.";

#[derive(Clone, Debug, Args)]
pub struct InvokeArgs {
    /// Method name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Device ids
    #[arg(value_name = "ID", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub ids: Vec<String>,
    /// Module id; calls the method on this module of each device
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub module: Option<String>,
    /// Payload in JSON [default: none]
    #[arg(long, value_name = "JSON", value_parser = parse_json_value)]
    pub payload: Option<Value>,
    /// Response timeout, 5s to 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = seconds(5..=300))]
    pub timeout: u64,
    /// Connect timeout, for devices that are offline
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = seconds(0..=300))]
    pub connect_timeout: u64,
    /// Print the responses as a JSON array
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Result of one call.
struct MethodCall<'a> {
    device: &'a str,
    response: Result<MethodResult, ClientError>,
}

pub async fn run(command: &MethodCommand) -> Result<(), CommandError> {
    let MethodCommand::Invoke(args) = command;
    let rest = args.connection.rest()?;
    let progress = progress(args.ids.len());
    let request = MethodRequest {
        name: args.name.clone(),
        payload: args.payload.clone(),
        response_timeout: Duration::from_secs(args.timeout),
        connect_timeout: Duration::from_secs(args.connect_timeout),
    };
    let call = async |device| {
        let target = Target { device, module: args.module.as_deref() };
        let response = rest.invoke(target, &request).await;
        progress.inc(1);
        MethodCall { device, response }
    };
    let pending = args.ids.iter().map(|id| call(id.as_str()));
    let calls: Vec<MethodCall<'_>> = stream::iter(pending).buffered(CALLS_MAX).collect().await;
    progress.finish_and_clear();
    print(&calls, args.json)?;
    match calls.iter().filter(|call| call.has_failed()).count() {
        0 => Ok(()),
        failed => {
            let all = calls.len();
            Err(CommandError::Refused(format!("{failed} of {all} calls did not succeed")))
        }
    }
}

impl MethodCall<'_> {
    fn has_failed(&self) -> bool {
        match &self.response {
            Ok(response) => response.status >= STATUS_FAILED,
            Err(_) => true,
        }
    }

    fn json(&self) -> Value {
        match &self.response {
            Ok(response) => json!({
                "deviceId": self.device, "status": response.status, "payload": response.payload,
            }),
            Err(error) => json!({"deviceId": self.device, "error": error.to_string()}),
        }
    }

    fn row(&self) -> Vec<String> {
        let (status, response) = match &self.response {
            Ok(response) => (response.status.to_string(), response.payload.to_string()),
            Err(error) => ("failed".to_owned(), error.to_string()),
        };
        vec![self.device.to_owned(), status, escape(&response)]
    }
}

fn print(calls: &[MethodCall<'_>], json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(&calls.iter().map(MethodCall::json).collect::<Vec<_>>());
    }
    table::print(&["ID", "STATUS", "RESPONSE"], calls.iter().map(MethodCall::row))
}

/// Creates a progress bar, which is visible only if standard error is a terminal.
fn progress(calls: usize) -> ProgressBar {
    if calls < PROGRESS_FROM {
        return ProgressBar::hidden();
    }
    ProgressBar::new(calls as u64).with_style(style("{bar:40} {pos}/{len} devices, {elapsed}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_command;

    fn check(line: &str, expected: &str) {
        let found = match parse_command(line) {
            Ok(MethodCommand::Invoke(args)) => {
                format!("{} {:?} {:?} {}", args.name, args.ids, args.payload, args.timeout)
            }
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{line}: {found}");
    }

    #[test]
    fn arguments_are_a_method_and_devices() {
        check("m invoke reboot d1 d2", r#"reboot ["d1", "d2"] None 30"#);
        check("m invoke r d --payload 5 --timeout 5", r#"r ["d"] Some(Number(5)) 5"#);
        check("m invoke reboot", "Usage");
        check("m invoke r d --payload hello", "a string needs quotes");
        check("m invoke r d --timeout 4", "between 5s and 5m");
        check("m invoke r d --connect-timeout 301", "between 0s and 5m");
    }

    #[test]
    fn a_status_of_400_or_higher_is_a_failure() {
        let call = |response| MethodCall { device: "d1", response };
        let good = call(Ok(MethodResult { status: 200, payload: json!({"ok": true}) }));
        assert_eq!(good.row(), ["d1", "200", r#"{"ok":true}"#]);
        assert!(!good.has_failed());
        assert!(call(Ok(MethodResult { status: 404, payload: Value::Null })).has_failed());
        let refused = call(Err(ClientError::Refused {
            status: 404,
            name: "DeviceNotOnline".into(),
            message: "it is away".into(),
        }));
        assert!(refused.has_failed());
        assert_eq!(refused.row(), ["d1", "failed", "it is away (DeviceNotOnline, HTTP 404)"]);
        assert_eq!(refused.json()["error"], "it is away (DeviceNotOnline, HTTP 404)");
    }
}
