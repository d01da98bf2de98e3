//! `ironhub profile`: saves the connection options of several hubs under names.

use std::collections::BTreeMap;
use std::path::{PathBuf, absolute};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Serialize;

use super::connection::{ConnectionArgs, HubConnection, HubOptions, Profiles, Selection};
use super::output::{print_fields, print_json};
use super::resource::{Listing, report_deletion};
use super::{CommandError, hint};

const EXAMPLES: &str = "\
Save two hubs, one on this machine and one elsewhere:
  ironhub profile create test --data-dir ./data
  ironhub profile create plant --connection-string \"$PLANT\" --ca-file plant-ca.pem

Use a profile for one command, in this shell, or from now on:
  ironhub device list --profile plant
  export IRONHUB_PROFILE=plant
  ironhub profile use plant

Show which hub commands use, and why:
  ironhub profile show

The first of these that names a hub decides: flags, variables, the profile of `profile use`, ./data.
Profiles are stored in ~/.config/ironhub/profiles.toml, which only you can read.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ProfileCommand {
    /// Save the hub that the flags or variables select
    Create(CreateArgs),
    /// List profiles, without their keys
    List {
        /// Print a JSON array
        #[arg(long)]
        json: bool,
    },
    /// Use a profile whenever neither flags nor variables name a hub
    Use {
        /// Name of the profile
        #[arg(value_name = "NAME", required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile, but the hub in ./data
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Show a profile or the hub that commands use, without keys
    Show(ShowArgs),
    /// Delete a profile; the hub is not changed
    Delete {
        /// Name of the profile
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Name of the profile
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Replace a profile with this name
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Admin listener of a node, for `cluster status` [env: IRONHUB_ADMIN]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
    /// Connection string of the hub's own storage, for files [env: IRONHUB_STORAGE_CONNECTION_STRING]
    #[arg(long, value_name = "STRING")]
    pub storage_connection_string: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Name of the profile [default: the hub that commands use]
    #[arg(value_name = "NAME", conflicts_with_all = ["profile", "data_dir", "connection_string"])]
    pub name: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ListedProfile {
    name: String,
    host: Option<String>,
    data_dir: Option<String>,
    current: bool,
}

const LISTING: Listing<ListedProfile> = Listing {
    heading: &["NAME", "HOST", "DATA DIRECTORY", "CURRENT"],
    row,
    empty_hint: Some("No profiles. Create one: ironhub profile create NAME --data-dir DIR"),
};

pub fn run(command: &ProfileCommand) -> Result<(), CommandError> {
    match command {
        ProfileCommand::Create(args) => create(args),
        ProfileCommand::List { json } => list(*json),
        ProfileCommand::Use { name, .. } => set_current(name.as_deref()),
        ProfileCommand::Show(args) => show(args),
        ProfileCommand::Delete { name } => delete(name),
    }
}

fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let name = &args.name;
    let mut profiles = Profiles::load()?;
    if profiles.profiles.contains_key(name) && !args.replace {
        return Err(CommandError::Refused(format!(
            "profile {name:?} already exists; add --replace to replace it"
        )));
    }
    let selection = Selection::find(HubOptions {
        admin: args.admin.clone(),
        storage_connection_string: args.storage_connection_string.clone(),
        ..args.connection.options()
    })?;
    let hub = HubConnection::of(&selection)?;
    // The profile refers to the files instead of copying them, so that it still works after keys are renewed.
    let data_dir = selection.is_local().then(|| absolute(selection.dir())).transpose()?;
    let is_default_ca = hub.trust.ca_file == Some(selection.dir().join("ca.pem"));
    let ca_file = hub.trust.ca_file.filter(|_| !(is_default_ca && data_dir.is_some()));
    let ca_file = ca_file.map(find_ca_file).transpose()?;
    profiles.profiles.insert(name.clone(), HubOptions { data_dir, ca_file, ..selection.options });
    profiles.save()?;
    eprintln!("created profile {name} for {}", hub.service.host);
    hint(&format!("Use it with --profile {name}, or from now on: ironhub profile use {name}"));
    Ok(())
}

fn find_ca_file(file: PathBuf) -> Result<PathBuf, CommandError> {
    let found = std::fs::metadata(&file).and_then(|_| absolute(&file));
    found.map_err(|error| CommandError::Usage(format!("cannot read {}: {error}", file.display())))
}

fn list(json: bool) -> Result<(), CommandError> {
    let Profiles { current, profiles } = Profiles::load()?;
    let items = profiles.into_iter().map(|(name, options)| {
        let data_dir = options.data_dir.as_ref().map(|dir| dir.display().to_string());
        // The list also shows profiles whose data directory is gone.
        let hub = Selection::find(options).and_then(|selection| HubConnection::of(&selection));
        let host = hub.ok().map(|hub| hub.service.host);
        ListedProfile { current: current.as_ref() == Some(&name), name, host, data_dir }
    });
    LISTING.print(&items.collect::<Vec<_>>(), json)
}

fn row(profile: &ListedProfile) -> Vec<String> {
    let [host, dir] =
        [&profile.host, &profile.data_dir].map(|text| text.clone().unwrap_or_default());
    vec![profile.name.clone(), host, dir, if profile.current { "yes" } else { "" }.into()]
}

fn set_current(name: Option<&str>) -> Result<(), CommandError> {
    let mut profiles = Profiles::load()?;
    name.map(|name| profiles.get(name)).transpose()?;
    profiles.current = name.map(str::to_owned);
    profiles.save()?;
    eprintln!("using {}", name.map_or("no profile".into(), |name| format!("profile {name}")));
    if HubOptions::from_environment().names_hub() {
        eprintln!(
            "warning: in this shell, variables select the hub instead. To remove them:\n  \
             unset IRONHUB_PROFILE IRONHUB_SERVICE_CONNECTION_STRING IRONHUB_DATA_DIR"
        );
    }
    Ok(())
}

fn show(args: &ShowArgs) -> Result<(), CommandError> {
    let mut flags = args.connection.options();
    flags.profile = args.name.clone().or(flags.profile);
    let selection = Selection::find(flags)?;
    let hub = HubConnection::of(&selection)?;
    let fields = [
        ("selectedBy", "Selected by", Some(selection.origin.to_string())),
        ("host", "Host", Some(hub.service.host)),
        ("address", "Address", Some(hub.https.connect_to)),
        ("policy", "Policy", Some(hub.service.policy)),
        (
            "dataDir",
            "Data directory",
            selection.is_local().then(|| selection.dir().display().to_string()),
        ),
        ("caFile", "CA file", hub.trust.ca_file.map(|file| file.display().to_string())),
        ("admin", "Admin listener", selection.admin()),
    ];
    if args.json {
        return print_json(&BTreeMap::from(fields.map(|(member, _, value)| (member, value))));
    }
    print_fields(&fields.map(|(_, name, value)| (name, value.unwrap_or_default())))
}

fn delete(name: &str) -> Result<(), CommandError> {
    let mut profiles = Profiles::load()?;
    let existed = profiles.profiles.remove(name).is_some();
    if existed {
        profiles.current.take_if(|current| current == name);
        profiles.save()?;
    }
    report_deletion(name, existed);
    Ok(())
}
