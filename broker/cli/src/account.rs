//! `ironhub account`: manages the logins of MQTT clients that are not devices (docs/features/topics.md).

mod import;
mod mosquitto;

use std::io::{IsTerminal, stdin};

use clap::{ArgGroup, Args, Subcommand};
use ironhub_api::replies::topics::AccountView;
use ironhub_client::AccountFields;
use ironhub_domain::HubError;
use ironhub_domain::topics::{Account, Owner, RuleList};

use crate::confirmation::{Confirmation, topics as effects};
use crate::connection::{ConnectionArgs, HubConnection};
use crate::device_log::{self, LogArgs, LogOptions};
use crate::output::{print_fields, print_json, println};
use crate::resource::{ListArgs, Listing, allow_missing, report_deletion};
use crate::topic::{OutputArgs, rules, to_usage};
use crate::{CommandError, hint};

const EXAMPLES: &str = "\
An account is a user name and a password for MQTT clients such as Home Assistant or Node-RED.
It can use only the topics that rules allow (see ironhub topic). Many clients can share it.

Create an account that may publish and subscribe below home/:
  ironhub account create home --password-stdin --allow 'home/#' < password.txt

Allow more later, and show why its clients or messages are refused:
  ironhub topic allow account:home 'weather/#' --subscribe
  ironhub account log home";

const PLAIN_PORT: &str = "
By default, port 1883 (without TLS) accepts only clients on the machine of the hub. To open it:
  ironhub serve --mqtt-listen 0.0.0.0:1883
Others on the network can then read the passwords of its clients, and read and change messages.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum AccountCommand {
    /// Create an account, and show how to connect
    #[command(after_help = EXAMPLES)]
    Create(CreateArgs),
    /// List the accounts
    List(ListArgs),
    /// Show an account with the rules that apply to it
    Show(AccountArgs),
    /// Change the password, the groups or the wide filters of an account
    Update(UpdateArgs),
    /// Delete an account with its rules and sessions
    Delete {
        /// Account name
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Show the connections of an account, and why requests were refused
    Log {
        /// Account name
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        options: LogOptions,
    },
    /// Import the password file and the access list of mosquitto
    #[command(after_help = import::EXAMPLES)]
    Import(import::ImportArgs),
}

#[derive(Clone, Debug, Args)]
pub struct AccountArgs {
    /// Account name: the user name of its clients
    #[arg(value_parser = parse_name)]
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Read the password from the first line of standard input
    #[arg(long, required = true)]
    password_stdin: bool,
    /// Allow publishing and subscribing to these topics; can be repeated
    #[arg(long, value_name = "FILTER", value_parser = rules::parse_topic)]
    allow: Vec<String>,
    /// Allow publishing to these topics; can be repeated
    #[arg(long, value_name = "FILTER", value_parser = rules::parse_topic)]
    allow_publish: Vec<String>,
    /// Allow subscribing to these topics; can be repeated
    #[arg(long, value_name = "FILTER", value_parser = rules::parse_topic)]
    allow_subscribe: Vec<String>,
    /// Apply the rules for group:NAME; can be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    group: Vec<String>,
    /// Grant every filter that is not shared, such as #, and deliver only the allowed topics
    #[arg(long)]
    wide_filters: bool,
    #[command(flatten)]
    account: AccountArgs,
}

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub struct UpdateArgs {
    /// Read a new password from the first line of standard input, and close all connections
    #[arg(long, group = "change")]
    password_stdin: bool,
    /// Replace the groups; can be repeated
    #[arg(long, group = "change", value_name = "NAME", value_parser = parse_name)]
    group: Option<Vec<String>>,
    /// Remove the account from all groups
    #[arg(long, group = "change", conflicts_with = "group")]
    no_groups: bool,
    /// Grant every filter that is not shared, such as #, and deliver only the allowed topics
    #[arg(long, group = "change", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wide_filters: Option<bool>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    account: AccountArgs,
}

fn parse_name(name: &str) -> Result<String, HubError> {
    Account::check_name(name).map(|()| name.into())
}

const ACCOUNTS: Listing<AccountView> = Listing {
    heading: &["NAME", "GROUPS", "WIDE FILTERS"],
    row: |account| vec![account.name.clone(), account.groups.join(","), describe_filters(account)],
    empty_hint: Some("No accounts. See ironhub account create --help"),
};

pub async fn run(command: &AccountCommand) -> Result<(), CommandError> {
    match command {
        AccountCommand::Create(args) => create(args).await,
        AccountCommand::List(args) => {
            ACCOUNTS.print(&args.connection.rest()?.accounts().await?, args.json)
        }
        AccountCommand::Show(AccountArgs { name, output }) => {
            show(&output.connection.rest()?.account(name).await?, output.json)
        }
        AccountCommand::Update(args) => update(args).await,
        AccountCommand::Delete { name, confirmation, connection } => {
            let rest = connection.rest()?;
            confirmation.ask(effects::delete_account(&rest, name)).await?;
            report_deletion(name, allow_missing(rest.delete_account(name).await)?);
            Ok(())
        }
        AccountCommand::Log { name, options } => {
            let id = Owner::Account(name.clone()).identity().map(|id| id.to_string());
            device_log::run(&LogArgs { id, address: None, options: options.clone() }).await
        }
        AccountCommand::Import(args) => import::run(args).await,
    }
}

impl CreateArgs {
    fn add_rules(&self, list: &mut RuleList) {
        let who = format!("account:{}", self.account.name);
        rules::add(list, &who, rules::BOTH, &self.allow);
        rules::add(list, &who, rules::PUBLISH, &self.allow_publish);
        rules::add(list, &who, rules::SUBSCRIBE, &self.allow_subscribe);
    }
}

async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let AccountArgs { name, output } = &args.account;
    let mut own = RuleList::default();
    args.add_rules(&mut own);
    own.check().map_err(to_usage)?;
    let hub = HubConnection::find(&output.connection)?;
    let (rest, password) = (hub.rest(), read_password()?);
    let fields = AccountFields {
        password: Some(&password),
        password_hash: None,
        groups: Some(&args.group),
        wide_filters: Some(args.wide_filters),
    };
    // In this order, an existing account with the same name gets no rules.
    rest.create_account(name, &fields).await?;
    rules::modify(&rest, |list| args.add_rules(list)).await.inspect_err(|_| {
        eprintln!("created {name}, but its rules are missing; add them with ironhub topic allow");
    })?;
    show(&rest.account(name).await?, output.json)?;
    if output.json { Ok(()) } else { explain_login(&hub, name) }
}

fn explain_login(hub: &HubConnection, name: &str) -> Result<(), CommandError> {
    let address = &hub.devices.mqtts;
    let port = address.connect_to.rsplit(':').next().unwrap_or_default();
    print_fields(&[
        ("Connect to", format!("mqtts://{}:{port} with MQTT 3.1.1 or 5", address.host)),
        ("Log in with", format!("the user name {name}, its password, and any client id")),
        (
            "CA file",
            hub.trust.ca_file.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        ),
    ])?;
    println(PLAIN_PORT)
}

async fn update(args: &UpdateArgs) -> Result<(), CommandError> {
    let AccountArgs { name, output } = &args.account;
    let rest = output.connection.rest()?;
    let groups = if args.no_groups { Some(&[][..]) } else { args.group.as_deref() };
    let password = args.password_stdin.then(read_password).transpose()?;
    let fields = AccountFields {
        password: password.as_deref(),
        password_hash: None,
        groups,
        wide_filters: args.wide_filters,
    };
    args.confirmation.ask(effects::update_account(&rest, name, &fields)).await?;
    show(&rest.update_account(name, &fields).await?, output.json)
}

fn read_password() -> Result<String, CommandError> {
    if stdin().is_terminal() {
        eprint!("Password (visible as you type): ");
    }
    let line = stdin().lines().next().and_then(Result::ok).filter(|line| !line.is_empty());
    line.ok_or_else(|| {
        CommandError::Usage("the first line of standard input must be a password in UTF-8".into())
    })
}

fn show(account: &AccountView, json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(account);
    }
    let name = &account.name;
    print_fields(&[
        ("Account", name.clone()),
        ("Groups", account.groups.join(", ")),
        ("Wide filters", describe_filters(account)),
    ])?;
    if account.rules.is_empty() {
        hint(&format!("It can use no topic yet. Run: ironhub topic allow account:{name} 'home/#'"));
    }
    rules::print_as_fields(&account.rules)
}

fn describe_filters(account: &AccountView) -> String {
    if account.wide_filters { "yes" } else { "no" }.into()
}
