//! `ironhub topic watch`, and `ironhub topic retained list|delete`.

use std::time::Duration;

use clap::{Args, Subcommand};
use ironhub_client::retry;
use ironhub_domain::topics::MessageView;
use ironhub_domain::topics::name::{NameError, check_filter};
use serde_json::json;

use super::print_pages;
use crate::confirmation::{Confirmation, count, topics as effects};
use crate::connection::ConnectionArgs;
use crate::output::{escape, escape_optional, paint, println};
use crate::resource::{ListArgs, Listing};
use crate::{CommandError, colored_stdout, hint};

const WATCH_EVERY: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Args)]
pub struct WatchArgs {
    /// Topic filter, such as 'home/+/temperature'
    #[arg(default_value = "#", value_parser = parse_filter)]
    filter: String,
    /// Stop after this number of messages [default: at Ctrl-C]
    #[arg(long, value_name = "N")]
    count: Option<usize>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, Subcommand)]
pub enum RetainedCommand {
    /// List retained messages, with the first 4,096 bytes of each
    List {
        /// Topic filter, such as 'home/#'
        #[arg(default_value = "#", value_parser = parse_filter)]
        filter: String,
        #[command(flatten)]
        output: ListArgs,
    },
    /// Delete the retained messages that match a filter
    Delete {
        /// Topic filter, such as 'home/old-sensor/#'
        #[arg(value_parser = parse_filter)]
        filter: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

fn parse_filter(filter: &str) -> Result<String, NameError> {
    check_filter(filter).map(|()| filter.into())
}

const RETAINED: Listing<MessageView> = Listing {
    heading: &["TOPIC", "PUBLISHER", "QOS", "BYTES", "PAYLOAD"],
    row: |message| {
        vec![
            escape(&message.topic),
            escape_optional(&message.owner),
            message.qos.to_string(),
            message.bytes.to_string(),
            format_payload(message),
        ]
    },
    empty_hint: Some("No retained message matches the filter."),
};

pub(super) async fn watch(args: &WatchArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut after = rest.watch_topics(&args.filter, None).await?.next;
    hint("Waiting for new messages. Press Ctrl-C to stop.");
    let mut remaining = args.count.unwrap_or(usize::MAX);
    while remaining > 0 {
        tokio::time::sleep(WATCH_EVERY).await;
        let page = retry(async || rest.watch_topics(&args.filter, Some(&after)).await).await?;
        if page.has_gap {
            eprintln!("some messages are not shown; use a narrower filter or an MQTT client");
        }
        for message in page.value.iter().take(remaining) {
            if args.json {
                println(&json!(message).to_string())?;
            } else {
                let topic = paint(colored_stdout(), "1;36", &escape(&message.topic));
                println(&format!("{topic}\t{}", format_payload(message)))?;
            }
        }
        remaining = remaining.saturating_sub(page.value.len());
        after = page.next;
    }
    Ok(())
}

pub(super) async fn run_retained(command: &RetainedCommand) -> Result<(), CommandError> {
    match command {
        RetainedCommand::List { filter, output } => {
            let rest = output.connection.rest()?;
            print_pages(&RETAINED, output.json, async |after| {
                rest.retained_messages(filter, after).await
            })
            .await
        }
        RetainedCommand::Delete { filter, confirmation, connection } => {
            let rest = connection.rest()?;
            confirmation.ask(effects::delete_retained(&rest, filter)).await?;
            let deleted = rest.delete_retained(filter).await?.deleted;
            eprintln!("deleted {}", count(deleted, "retained message"));
            Ok(())
        }
    }
}

fn format_payload(message: &MessageView) -> String {
    let (prefix, bytes) = match message.payload.len() {
        length if message.is_base64 => ("base64:", length / 4 * 3),
        length => ("", length),
    };
    let ending = if bytes < message.bytes { "..." } else { "" };
    format!("{prefix}{}{ending}", escape(&message.payload))
}
