//! The parts that the commands `list` and `delete` of all resources share.

use std::io::IsTerminal;

use clap::Args;
use ironhub_client::ClientError;
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::print_json;
use super::{CommandError, hint, table};

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Print a JSON array
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The table of a resource.
pub(crate) struct Listing {
    pub(crate) heading: &'static [&'static str],
    pub(crate) row: fn(&Value) -> Vec<String>,
    /// Replaces an empty table on a terminal.
    pub(crate) empty_hint: Option<&'static str>,
}

impl Listing {
    /// Prints the items as a table or as a JSON array.
    pub(crate) fn print(&self, items: &[Value], json: bool) -> Result<(), CommandError> {
        if json {
            return print_json(&items.into());
        }
        match self.empty_hint {
            Some(text) if items.is_empty() && std::io::stdout().is_terminal() => hint(text),
            _ => table::print(self.heading, items.iter().map(self.row))?,
        }
        Ok(())
    }
}

/// Converts the result of a deletion to whether the resource existed. A missing resource is not an error, so that scripts
/// can repeat the command.
pub(crate) fn allow_missing(result: Result<(), ClientError>) -> Result<bool, ClientError> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.is_not_found() || error.is_device_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

pub(crate) fn report_deletion(name: &str, existed: bool) {
    if existed {
        eprintln!("deleted {name}");
    } else {
        eprintln!("{name} not found, nothing to delete");
    }
}
