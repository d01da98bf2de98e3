//! `ironhub env`: prints the connection strings of `hub.env` as shell variables.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use super::CommandError;
use super::output::println;

/// Default data directory of `ironhub serve`.
const DATA_DIR: &str = "data";

/// Examples for the help text.
pub const EXAMPLES: &str = "\
Set the variables in this shell:
  eval \"$(ironhub env)\"

Set the variables in a container:
  docker run --env-file data/hub.env IMAGE";

#[derive(Clone, Debug, Args)]
pub struct EnvArgs {
    /// Data directory of a hub on this machine [default: ./data]
    #[arg(long, env = "IRONHUB_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

pub fn run(args: &EnvArgs) -> Result<(), CommandError> {
    // Ignore an empty variable.
    let named = args.data_dir.as_deref().filter(|dir| !dir.as_os_str().is_empty());
    let path = named.unwrap_or(Path::new(DATA_DIR)).join("hub.env");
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
