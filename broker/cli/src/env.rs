//! `ironhub env`: prints the connection strings of `hub.env` as shell variables.

use std::fs;

use super::CommandError;
use super::connection::LocalArgs;
use super::hub_files::{EVENT_HUB_VARIABLE, SERVICE_VARIABLE, STORAGE_VARIABLE};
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
            println(
                exports(&format!("{name}={}", value.as_deref().unwrap_or_default())).trim_end(),
            )?;
        }
        return Ok(());
    }
    let path = selection.dir().join("hub.env");
    let text = fs::read_to_string(&path).map_err(|error| {
        let path = path.display();
        CommandError::Usage(format!(
            "cannot read {path}: {error}; set the hub's data directory with --data-dir DIR"
        ))
    })?;
    println(exports(&text).trim_end())?;
    Ok(())
}

/// Returns an `export` command for each variable. The values are quoted, because they contain semicolons.
fn exports(text: &str) -> String {
    let variables = text.lines().filter_map(|line| line.split_once('='));
    variables
        .map(|(name, value)| format!("export {name}='{}'\n", value.replace('\'', r"'\''")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_for_the_shell() {
        let text = "A=HostName=h;Key=a'b=\nB=x\n";
        assert_eq!(exports(text), "export A='HostName=h;Key=a'\\''b='\nexport B='x'\n");
    }
}
