//! The options of `ironhub device list` that need a query.

use std::time::SystemTime;

use clap::Args;
use ironhub_domain::device_log::Cause;
use ironhub_domain::query::TwinRow;
use ironhub_domain::time::UnixMs;

use super::list::ListArgs;
use crate::CommandError;
use crate::condition_argument::parse_condition;
use crate::duration::{parse_seconds, unix_ms};
use crate::query::{self, QueryArgs};

#[derive(Clone, Debug, Args)]
pub struct SearchArgs {
    /// Only devices whose last login was refused
    #[arg(long)]
    pub refused: bool,
    /// Only devices that log in, but whose messages or requests are refused or delayed
    #[arg(long, conflicts_with = "refused")]
    pub failing: bool,
    /// Only devices with this cause of `ironhub device troubles`
    #[arg(long, value_name = "CAUSE", value_parser = parse_cause)]
    pub cause: Option<Cause>,
    /// Only devices that were active once, but have neither sent nor logged in for this time
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub silent: Option<u64>,
    /// Only devices that meet the WHERE clause of a query
    #[arg(long = "where", value_name = "CONDITION", value_parser = parse_condition)]
    pub condition: Option<String>,
    /// Columns after the id: paths in the twin, separated by commas
    #[arg(long, value_name = "PATHS", value_delimiter = ',', value_parser = parse_path)]
    pub columns: Vec<String>,
    /// Sort by this path in the twin; with a minus before it, the highest value comes first
    #[arg(long, value_name = "PATH", allow_hyphen_values = true, value_parser = parse_path)]
    pub sort: Option<String>,
    /// Print comma-separated values with a heading
    #[arg(long, conflicts_with = "json")]
    pub csv: bool,
}

impl SearchArgs {
    pub(super) async fn run(&self, list: &ListArgs) -> Result<(), CommandError> {
        let mut text = format!("SELECT {} FROM devices", self.list_columns().join(", "));
        if let Some(condition) =
            self.list_conditions().into_iter().reduce(|all, next| format!("{all} AND {next}"))
        {
            text += &format!(" WHERE {condition}");
        }
        let sort = self.sort.as_deref().map(column_name);
        let limit = list.limit.map(u64::from);
        query::list(&QueryArgs {
            sort,
            limit,
            json: list.json,
            csv: self.csv,
            ..QueryArgs::new(text, &list.connection)
        })
        .await
    }

    fn list_columns(&self) -> Vec<String> {
        let chosen = match &self.columns[..] {
            [] if self.refused || self.failing || self.cause.is_some() => {
                vec!["trouble.cause", "trouble.since", "trouble.address"]
            }
            [] => vec!["status", "connectionState", "lastActivityTime"],
            columns => columns.iter().map(String::as_str).collect(),
        };
        let mut paths = vec!["deviceId"];
        for path in
            chosen.into_iter().chain(self.sort.as_deref().map(|sort| sort.trim_start_matches('-')))
        {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        paths.into_iter().map(|path| format!("{path} AS [[{}]]", column_name(path))).collect()
    }

    fn list_conditions(&self) -> Vec<String> {
        let silent = self.silent.map(|seconds| {
            let since =
                UnixMs(unix_ms(SystemTime::now()).0.saturating_sub(seconds.saturating_mul(1000)));
            format!(
                "lastActivityTime > '{}' AND lastActivityTime < '{}'",
                UnixMs(0).registry_time(),
                since.registry_time()
            )
        });
        let conditions = [
            self.refused.then(|| "trouble.kind = 'refused'".into()),
            self.failing.then(|| "trouble.kind = 'failing'".into()),
            self.cause.map(|cause| format!("trouble.cause = '{}'", cause.label())),
            silent,
            self.condition.as_ref().filter(|text| *text != "*").map(|text| format!("({text})")),
        ];
        conditions.into_iter().flatten().collect()
    }
}

fn column_name(path: &str) -> String {
    path.replace(['[', ']'], "")
}

fn parse_cause(text: &str) -> Result<Cause, &'static str> {
    Cause::from_label(text).ok_or("unknown cause; `ironhub device troubles` lists those that occur")
}

/// The hub would return an empty column for an unknown name.
fn parse_path(text: &str) -> Result<String, &'static str> {
    let root = text.trim_start_matches('-').split(['.', '[']).next().unwrap_or_default();
    let is_known = TwinRow::has_member(root) || root == "rollouts";
    is_known.then(|| text.into()).ok_or("must be a path such as deviceId, lastActivityTime, tags.site or properties.reported.battery")
}
