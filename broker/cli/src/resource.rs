//! The parts that the commands `list` and `delete` of all resources share.

use std::io::{self, BufWriter, IsTerminal, Write};

use clap::Args;
use ironhub_client::ClientError;
use serde::Serialize;
use serde_json::json;

use super::connection::ConnectionArgs;
use super::output::println;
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
pub(crate) struct Listing<T> {
    pub(crate) heading: &'static [&'static str],
    pub(crate) row: fn(&T) -> Vec<String>,
    /// Replaces an empty table on a terminal.
    pub(crate) empty_hint: Option<&'static str>,
}

impl<T: Serialize> Listing<T> {
    /// Prints the items as a table or as a JSON array.
    pub(crate) fn print(&self, items: &[T], json: bool) -> Result<(), CommandError> {
        let mut pages = self.pages(json);
        pages.add(items)?;
        pages.finish()
    }

    /// Starts a list whose items arrive in pages.
    pub(crate) fn pages(&self, json: bool) -> ListOutput<'_, T> {
        ListOutput { listing: self, json, is_empty: true, rows: Vec::new() }
    }
}

/// Prints each page at once, so that a list of any length needs little memory in a pipe.
pub(crate) struct ListOutput<'a, T> {
    listing: &'a Listing<T>,
    json: bool,
    is_empty: bool,
    /// Rows for a terminal. The widths of its columns are known only at the end.
    rows: Vec<Vec<String>>,
}

impl<T: Serialize> ListOutput<'_, T> {
    pub(crate) fn add(&mut self, items: &[T]) -> Result<(), CommandError> {
        let mut out = BufWriter::new(io::stdout().lock());
        let is_terminal = io::stdout().is_terminal();
        for item in items {
            if self.json {
                let start = if self.is_empty { "[" } else { "," };
                write!(out, "{start}\n  {}", format!("{:#}", json!(item)).replace('\n', "\n  "))?;
            } else if is_terminal {
                self.rows.push((self.listing.row)(item));
            } else {
                table::write(&mut out, &[], &[(self.listing.row)(item)], false, false)?;
            }
            self.is_empty = false;
        }
        Ok(out.flush()?)
    }

    pub(crate) fn finish(self) -> Result<(), CommandError> {
        match self.listing.empty_hint {
            _ if self.json => println(if self.is_empty { "[]" } else { "\n]" })?,
            Some(text) if self.is_empty && io::stdout().is_terminal() => hint(text),
            _ => table::print(self.listing.heading, self.rows)?,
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

/// Returns whether `create` replaces the resource that it has `found`, which it does only with `--replace`.
pub(crate) fn check_replacement<T>(
    name: &str,
    found: Result<T, ClientError>,
    may_replace: bool,
) -> Result<bool, CommandError> {
    let exists = allow_missing(found.map(drop))?;
    if exists && !may_replace {
        return Err(CommandError::Refused(format!(
            "{name} already exists; to replace it, use --replace"
        )));
    }
    Ok(exists)
}

pub(crate) fn report_creation(name: &str, existed: bool) {
    if existed {
        eprintln!("{name} already exists");
    } else {
        eprintln!("created {name}");
    }
}

pub(crate) fn report_deletion(name: &str, existed: bool) {
    if existed {
        eprintln!("deleted {name}");
    } else {
        eprintln!("{name} not found, nothing to delete");
    }
}
