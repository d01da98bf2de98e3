//! `ironhub completion` and `ironhub man`: generate shell completion and manual pages from the definitions of the commands.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Command, Subcommand};
use clap_complete::Shell;
use clap_mangen::Man;

use super::{CommandError, finish};

const COMPLETION_EXAMPLES: &str = "\
Complete commands and options in this shell:
  source <(ironhub completion bash)

Install the completion for new shells (the Debian package does this for all users):
  ironhub completion bash > ~/.local/share/bash-completion/completions/ironhub
  ironhub completion zsh > \"${fpath[1]}/_ironhub\"
  ironhub completion fish > ~/.config/fish/completions/ironhub.fish";

const MAN_EXAMPLES: &str = "\
Install the pages for yourself, and read one:
  ironhub man ~/.local/share/man/man1
  man ironhub-device-create";

#[derive(Clone, Debug, Subcommand)]
pub enum ManualCommand {
    /// Print the completion script for a shell
    #[command(after_help = COMPLETION_EXAMPLES)]
    Completion {
        /// Name of the shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Write the manual pages of all commands
    #[command(after_help = MAN_EXAMPLES)]
    Man {
        /// Directory for the pages; it is created if necessary
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
}

/// Runs a command. `program` is the definition of all commands, which only the binary has.
pub fn run(command: &ManualCommand, program: Command) -> ExitCode {
    finish(match command {
        ManualCommand::Completion { shell } => print_completion(*shell, program),
        ManualCommand::Man { dir } => write_manual(dir, program).map_err(|error| {
            CommandError::Refused(format!("cannot write to {}: {error}", dir.display()))
        }),
    })
}

fn print_completion(shell: Shell, mut program: Command) -> Result<(), CommandError> {
    // The generator panics if it cannot write, as with a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "ironhub", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

fn write_manual(dir: &Path, program: Command) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut program = program.disable_help_subcommand(true);
    program.build();
    write_pages(dir, &program)
}

fn write_pages(dir: &Path, command: &Command) -> io::Result<()> {
    let source = concat!("Ironhub ", env!("CARGO_PKG_VERSION"));
    // An empty date would move the following fields of the title.
    let man = Man::new(command.clone()).date(" ").source(source).manual("Ironhub Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    // Without `.nf`, the lines of the examples would be joined to paragraphs.
    let page = String::from_utf8_lossy(&page).replace(".SH EXTRA\n", ".SH EXAMPLES\n.nf\n");
    fs::write(dir.join(man.get_filename()), page)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(dir, subcommand))
}
