//! `ironhub c2d send`.

use std::io::Read;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use ironhub_client::OutgoingMessage;
use ironhub_domain::time::UnixMs;
use serde::Serialize;

use crate::connection::ConnectionArgs;
use crate::duration::{seconds, unix_ms};
use crate::output::{label, println};
use crate::{CommandError, hint};

/// Maximum size of a body from standard input. The hub accepts messages of up to 64 KiB, including properties.
const BODY_BYTES_MAX: u64 = 64 * 1024;

pub(super) const EXAMPLES: &str = "\
Send a text and print the message id:
  ironhub c2d send dev1 'hello'

Send JSON with properties and a time to live of ten minutes:
  ironhub c2d send dev1 '{\"led\":\"on\"}' --content-type application/json \\
      --property room=kitchen --property level=2 --ttl 10m

Send a file and show the feedback:
  ironhub c2d send dev1 - --ack full < message.bin
  ironhub c2d feedback --follow

Properties can contain only ASCII characters, and their names are converted to lower case.";

#[derive(Clone, Debug, Args)]
pub struct SendArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Message body; - reads standard input [default: empty]
    #[arg(value_name = "BODY")]
    pub body: Option<String>,
    /// Application property; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = parse_property)]
    pub properties: Vec<(String, String)>,
    /// Message id, which is included in the feedback [default: random]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub message_id: Option<String>,
    /// Correlation id, for example the id of the message to which this is a response
    #[arg(long, value_name = "ID")]
    pub correlation_id: Option<String>,
    /// Request feedback for these outcomes
    #[arg(long, value_name = "WHICH", default_value = "none")]
    pub ack: Ack,
    /// Content type, such as application/json
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// Time to live, such as 10m; at most 2d [default: setting c2d.default_ttl_seconds of the hub]
    #[arg(long, alias = "expiry", value_name = "DURATION", value_parser = seconds(1..=172_800))]
    pub ttl: Option<u64>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Outcomes for which the hub sends feedback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Ack {
    /// No feedback
    None,
    /// Feedback if the device completes the message
    Positive,
    /// Feedback if the message expires, is rejected or purged, or exceeds the delivery count
    Negative,
    /// Feedback for every outcome
    Full,
}

pub(super) async fn run(args: &SendArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let body = match args.body.as_deref() {
        Some("-") => read_input(&mut std::io::stdin().lock())?,
        Some(text) => Bytes::copy_from_slice(text.as_bytes()),
        None => Bytes::new(),
    };
    let id = args.message_id.clone().unwrap_or_else(new_id);
    let message = message(args, &id, body, SystemTime::now());
    rest.send_c2d(&args.id, message).await?;
    println(&id)?;
    if args.ack != Ack::None {
        hint("\nShow the feedback: ironhub c2d feedback --follow");
    }
    Ok(())
}

fn message(args: &SendArgs, id: &str, body: Bytes, now: SystemTime) -> OutgoingMessage {
    let mut system = vec![("iothub-messageid", id.to_owned())];
    let expiry = args.ttl.map(|seconds| unix_ms(now + Duration::from_secs(seconds)));
    for (name, value) in [
        ("iothub-ack", (args.ack != Ack::None).then(|| label(args.ack))),
        ("iothub-correlationid", args.correlation_id.clone()),
        ("iothub-contenttype", args.content_type.clone()),
        ("iothub-expiry", expiry.map(UnixMs::iso8601)),
    ] {
        system.extend(value.map(|value| (name, value)));
    }
    OutgoingMessage { system, properties: args.properties.clone(), body }
}

fn new_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn read_input(input: &mut impl Read) -> Result<Bytes, CommandError> {
    let mut body = Vec::new();
    let read = input.take(BODY_BYTES_MAX + 1).read_to_end(&mut body);
    read.map_err(|error| CommandError::Usage(format!("failed to read standard input: {error}")))?;
    if body.len() as u64 > BODY_BYTES_MAX {
        let text = format!("message body too large, the maximum is {BODY_BYTES_MAX} bytes");
        return Err(CommandError::Usage(text));
    }
    Ok(body.into())
}

pub(crate) fn parse_property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        Some(_) | None => Err("must be NAME=VALUE".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_options;

    fn check(line: &str, expected: &str) {
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let found = match parse_options(line.split_whitespace()) {
            Ok(send) => {
                let OutgoingMessage { system, properties, .. } =
                    message(&send, "m1", Bytes::new(), at);
                let headers = system
                    .iter()
                    .map(|(name, value)| format!("{name}: {value}"))
                    .chain(properties.iter().map(|(name, value)| format!("app {name}: {value}")));
                headers.collect::<Vec<_>>().join(", ")
            }
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{line}: {found}");
    }

    #[test]
    fn options_become_headers() {
        check("send d hello", "iothub-messageid: m1");
        check("send d --ack full", "iothub-messageid: m1, iothub-ack: full");
        check("send d --ttl 1m", "iothub-expiry: 2023-11-14T22:14:20");
        check("send d --property a=b=c --property d=", "app a: b=c, app d: ");
        check("send d --property a", "NAME=VALUE");
        check("send d --ack maybe", "possible values");
        check("send d --ttl 0", "between 1s and 2days");
    }

    #[test]
    fn a_body_that_is_too_large_is_not_read_completely() {
        let read =
            |size: u64| read_input(&mut std::io::repeat(7).take(size)).map(|body| body.len());
        assert_eq!(read(BODY_BYTES_MAX).ok(), Some(65_536));
        assert!(matches!(read(u64::MAX), Err(CommandError::Usage(_))));
    }
}
