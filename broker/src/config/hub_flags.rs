//! The flags and environment variables for the settings of the hub, generated from [`SETTINGS`].

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use ironhub_domain::duration::Unit;
use ironhub_domain::hub_settings::{HubSettings, Rule, SETTINGS, Setting, value_text};
use serde_json::{Map, Value};

const OWNER_KEY_FILE: &str = "hub.owner_key_file";
const CONSUMER_GROUPS: &str = "events.consumer_groups";

/// The order of the first parts of the keys in `--help`. All others follow.
const SECTIONS: [&str; 9] =
    ["hostname", "hub", "events", "query", "mqtt", "amqp", "c2d", "twin", "limits"];

/// Flags and environment variables.
#[derive(Clone, Debug, Default)]
pub struct HubArgs {
    /// The given settings by key.
    pub settings: Map<String, Value>,
    pub owner_key_file: Option<PathBuf>,
    pub consumer_groups: Option<Vec<String>>,
}

impl clap::Args for HubArgs {
    fn augment_args(command: Command) -> Command {
        let mut flags: Vec<Arg> = SETTINGS.iter().map(setting_flag).collect();
        flags.extend([
            flag(OWNER_KEY_FILE, "owner_key_file").value_name("FILE").value_parser(value_parser!(PathBuf)).help(
                "File with the primary key of the policy iothubowner in a new hub, 16 to 64 bytes in base64 [default: generated]",
            ),
            list(flag(CONSUMER_GROUPS, CONSUMER_GROUPS)).value_name("NAMES").help("Consumer groups in addition to $Default, separated by commas"),
        ]);
        flags.sort_by_key(|flag| {
            let section = flag.get_id().as_str().split('.').next();
            SECTIONS.iter().position(|known| Some(*known) == section).unwrap_or(SECTIONS.len())
        });
        command.args(flags)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for HubArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let settings = SETTINGS
            .iter()
            .filter_map(|setting| Some((setting.key.to_owned(), read_flag(matches, setting)?)));
        Ok(Self {
            settings: settings.collect(),
            owner_key_file: matches.get_one(OWNER_KEY_FILE).cloned(),
            consumer_groups: read_list(matches, CONSUMER_GROUPS),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|args| *self = args)
    }
}

/// The name `a.b_c` becomes `--a-b-c` and `IRONHUB_A_B_C`.
fn flag(key: &'static str, name: &str) -> Arg {
    // Clap takes only static names, and they are made once.
    let long: &str = name.replace(['.', '_'], "-").leak();
    let variable: &str = format!("IRONHUB_{}", name.replace('.', "_").to_uppercase()).leak();
    Arg::new(key).long(long).env(variable)
}

fn list(flag: Arg) -> Arg {
    flag.action(ArgAction::Append).value_delimiter(',')
}

fn setting_flag(setting: &Setting) -> Arg {
    let flag = flag(setting.key, setting.key).help(help(setting));
    match setting.rule {
        Rule::Number(_) | Rule::Limit(_) => match Unit::of_key(setting.key) {
            Some(unit) => {
                flag.value_name("DURATION").value_parser(move |text: &str| unit.parse(text))
            }
            None => {
                let name = if setting.key.ends_with("bytes") { "BYTES" } else { "N" };
                flag.value_name(name).value_parser(value_parser!(u64))
            }
        },
        Rule::Flag if setting.key == "fault_injection" => flag
            .value_name("BOOL")
            .value_parser(value_parser!(bool))
            .num_args(0..=1)
            .default_missing_value("true"),
        Rule::Flag => flag.value_name("BOOL").value_parser(value_parser!(bool)),
        Rule::OneOf(_) | Rule::HostName | Rule::IdScope => flag.value_name("NAME"),
        Rule::Url => flag.value_name("URL"),
        Rule::Text => flag.value_name("TEXT"),
        Rule::TagPaths => list(flag).value_name("PATHS"),
        Rule::Names => list(flag).value_name("NAMES"),
    }
}

/// The purpose, the range and the default of a setting, unless it needs other words.
fn help(setting: &Setting) -> String {
    let purpose = setting.purpose[..1].to_uppercase() + &setting.purpose[1..];
    let default = value_text(&setting.read(&HubSettings::default()));
    match (setting.key, &setting.rule) {
        ("hostname", _) => format!("Host name for certificates and connection strings [default: {default}]"),
        ("hub.partitions", _) => format!("{purpose}, 1 to 1024; `ironhub partition double` raises it later [default: 4, or 32 with --advertise]"),
        (_, Rule::Limit(min)) => format!("{purpose}; at least {min}, or 0 for no limit [default: unlimited]"),
        ("kafka.advertise_port", _) => purpose,
        ("query.indexed_tags", _) => format!("{purpose}, such as floor,location.building; up to 16"),
        ("limits.profile", _) => "Sizes of twins and direct methods: `default`, or `classic` with 8 KB each [default: default]".into(),
        ("upload.device_quota_bytes", _) => format!("{purpose} [default: a tenth of the file system]"),
        ("upload.retention_hours", _) => format!("{purpose} [default: never]"),
        ("fault_injection", _) => format!("{purpose}; not for production [default: {default}]"),
        (_, Rule::Names) => format!("{purpose}, separated by commas"),
        _ if default.is_empty() => purpose,
        (_, Rule::Number(range)) if *range.end() < u64::MAX => {
            let purpose = purpose.replace(", in ", " in ");
            format!("{purpose}, {} to {} [default: {default}]", range.start(), range.end())
        }
        _ => format!("{purpose} [default: {default}]"),
    }
}

fn read_flag(matches: &ArgMatches, Setting { key, rule, .. }: &Setting) -> Option<Value> {
    Some(match rule {
        Rule::Number(_) | Rule::Limit(_) => (*matches.get_one::<u64>(key)?).into(),
        Rule::Flag => (*matches.get_one::<bool>(key)?).into(),
        Rule::OneOf(_) | Rule::HostName | Rule::IdScope | Rule::Url | Rule::Text => {
            matches.get_one::<String>(key)?.clone().into()
        }
        Rule::TagPaths | Rule::Names => read_list(matches, key)?.into(),
    })
}

fn read_list(matches: &ArgMatches, key: &str) -> Option<Vec<String>> {
    Some(matches.get_many(key)?.cloned().collect())
}
