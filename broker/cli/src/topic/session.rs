//! `ironhub topic session list|show|delete`.

use clap::{Args, Subcommand};
use ironhub_domain::duration::describe_seconds;
use ironhub_domain::topics::{SessionKey, SessionView};

use super::{OutputArgs, print_pages, to_usage};
use crate::CommandError;
use crate::confirmation::{Confirmation, topics as effects};
use crate::connection::ConnectionArgs;
use crate::output::{escape, escape_optional, join_ids, print_fields, print_json};
use crate::resource::{ListArgs, Listing, allow_missing, report_deletion};

const EXAMPLES: &str = "\
A session has the subscriptions of a client and the messages that wait for it:
  ironhub topic session list account:home
  ironhub topic session show account:home zigbee2mqtt
  ironhub topic session show device:dev1
  ironhub topic session show shared '$share/workers/jobs/#'";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum TopicSessionCommand {
    /// List the sessions and the shared subscriptions
    List {
        /// Owner of the sessions: account:NAME, device:ID or shared [default: all]
        owner: Option<String>,
        #[command(flatten)]
        output: ListArgs,
    },
    /// Show a session with its subscriptions
    #[command(after_help = EXAMPLES)]
    Show {
        #[command(flatten)]
        session: SessionArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Delete a session with its messages, and close its connection
    Delete {
        #[command(flatten)]
        session: SessionArgs,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

#[derive(Clone, Debug, Args)]
pub struct SessionArgs {
    /// Owner of the session: account:NAME, device:ID or shared
    owner: String,
    /// MQTT client id, or the filter of a shared subscription. A device needs none
    client_id: Option<String>,
}

impl SessionArgs {
    fn key(&self) -> Result<SessionKey, CommandError> {
        let Self { owner, client_id } = self;
        let key =
            SessionKey::parse(owner, client_id.as_deref().unwrap_or_default()).map_err(to_usage)?;
        if key.client_id.is_empty() {
            return Err(CommandError::Usage(format!(
                "the client id is missing; find it with: ironhub topic session list {owner}"
            )));
        }
        Ok(key)
    }
}

const SESSIONS: Listing<SessionView> = Listing {
    heading: &["OWNER", "CLIENT", "STATE", "SUBSCRIPTIONS", "QUEUED", "DROPPED"],
    row: |session| {
        vec![
            session.owner.clone(),
            escape(&session.client_id),
            describe_state(session),
            session.subscription_count.to_string(),
            session.queued_messages.to_string(),
            session.dropped_messages.to_string(),
        ]
    },
    empty_hint: Some("No sessions. Show why clients cannot connect: ironhub device log"),
};

pub(super) async fn run(command: &TopicSessionCommand) -> Result<(), CommandError> {
    match command {
        TopicSessionCommand::List { owner, output } => {
            let (rest, owner) = (output.connection.rest()?, owner.as_deref());
            print_pages(&SESSIONS, output.json, async |after| {
                rest.topic_sessions(owner, after).await
            })
            .await
        }
        TopicSessionCommand::Show { session, output } => {
            let session = output.connection.rest()?.topic_session(&session.key()?).await?;
            if output.json { print_json(&session) } else { show(&session) }
        }
        TopicSessionCommand::Delete { session, confirmation, connection } => {
            let (key, rest) = (session.key()?, connection.rest()?);
            confirmation.ask(effects::delete_session(&rest, &key)).await?;
            report_deletion(&key.client_id, allow_missing(rest.delete_topic_session(&key).await)?);
            Ok(())
        }
    }
}

fn show(session: &SessionView) -> Result<(), CommandError> {
    let expiry = match (session.connected, session.expiry_seconds) {
        _ if session.members.is_some() => "with its last member".into(),
        (true, 0) => "with its connection".into(),
        (true, seconds) => format!("{} after a disconnect", describe_seconds(seconds)),
        (false, seconds) => format!("in {}", describe_seconds(seconds)),
    };
    print_fields(&[
        ("Owner", session.owner.clone()),
        ("Client", escape(&session.client_id)),
        ("State", describe_state(session)),
        ("Address", escape_optional(&session.address)),
        ("Partition", session.partition.to_string()),
        ("Ends", expiry),
        ("Members", join_ids(session.members, "")),
        ("Queued messages", session.queued_messages.to_string()),
        ("Dropped messages", session.dropped_messages.to_string()),
        ("Will", escape_optional(&session.will_topic)),
    ])?;
    session.subscriptions.iter().try_for_each(|one| {
        print_fields(&[("Subscription", format!("{} (QoS {})", escape(&one.filter), one.qos))])
    })
}

fn describe_state(session: &SessionView) -> String {
    if session.connected { "connected" } else { "offline" }.into()
}
