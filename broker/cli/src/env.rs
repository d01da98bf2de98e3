//! `ironhub env`: prints the connection strings of `hub.env` and its directory as shell variables.

use std::fs;
use std::path::{Path, absolute};

use super::CommandError;
use super::connection::LocalArgs;
use super::hub_files::{DATA_DIR_VARIABLE, EVENT_HUB_VARIABLE, SERVICE_VARIABLE, STORAGE_VARIABLE};
use super::output::println;

/// Examples for the help text.
pub const EXAMPLES: &str = "\
Set the variables in this shell:
  eval \"$(ironhub env)\"

Set the variables in a container:
  docker run --env-file data/hub.env IMAGE";

pub fn run(args: &LocalArgs) -> Result<(), CommandError> {
    let selection = args.select()?;
    let options = &selection.options;
    if options.connection_string.is_some() {
        for (name, value) in [
            (SERVICE_VARIABLE, &options.connection_string),
            (EVENT_HUB_VARIABLE, &options.eventhub_connection_string),
            (STORAGE_VARIABLE, &options.storage_connection_string),
        ] {
            // An empty value replaces that of another hub.
            println(&export(name, value.as_deref().unwrap_or_default()))?;
        }
        if !selection.is_local() {
            return println(&format!("unset {DATA_DIR_VARIABLE}"));
        }
    } else {
        print_file(&selection.dir().join("hub.env"))?;
    }
    // Connection strings contain neither the ports, nor the certificate authority, nor the id of the hub.
    println(&export(DATA_DIR_VARIABLE, &absolute(selection.dir())?.to_string_lossy()))
}

fn print_file(path: &Path) -> Result<(), CommandError> {
    let text = fs::read_to_string(path).map_err(|error| {
        let path = path.display();
        CommandError::Usage(format!(
            "cannot read {path}: {error}; set the hub's data directory with --data-dir DIR"
        ))
    })?;
    let mut variables = text.lines().filter_map(|line| line.split_once('='));
    variables.try_for_each(|(name, value)| println(&export(name, value)))
}

/// Returns an `export` command. The value is quoted, because connection strings contain semicolons.
fn export(name: &str, value: &str) -> String {
    format!("export {name}='{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_for_the_shell() {
        assert_eq!(export("A", "HostName=h;Key=a'b="), "export A='HostName=h;Key=a'\\''b='");
    }
}
