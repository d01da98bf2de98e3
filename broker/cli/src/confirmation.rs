//! The question before a command cuts off devices or removes data (docs/reference/cli.md). The submodules describe the effects.

pub(crate) mod configurations;
pub(crate) mod devices;
pub(crate) mod hub;
pub(crate) mod topics;

use std::io::{IsTerminal, stderr, stdin};

use clap::Args;
use ironhub_client::{ClientError, RestClient};
use serde::Deserialize;

use crate::CommandError;
use crate::output::escape;

/// The sentences that describe a change, or `None` if nothing is lost by it.
pub(crate) type Effect = Result<Option<String>, CommandError>;

/// Most pages of a list that are read to count it.
pub(crate) const PAGES_MAX: usize = 100;

#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    pub yes: bool,
}

impl Confirmation {
    /// Shows the effect, and fails unless the person agrees. For scripts, it neither asks nor computes the effect, which can
    /// read all devices and need further permissions.
    pub(crate) async fn ask(
        self,
        effect: impl Future<Output = Effect>,
    ) -> Result<(), CommandError> {
        if self.yes || !stdin().is_terminal() || !stderr().is_terminal() {
            return Ok(());
        }
        let effect = match Box::pin(effect).await {
            Ok(Some(effect)) => effect,
            // The command itself reports a resource that is missing.
            Ok(None) | Err(CommandError::Client(ClientError::Refused { status: 404, .. })) => {
                return Ok(());
            }
            Err(CommandError::Client(
                error @ (ClientError::Refused { status: 401 | 403 | 429, .. }
                | ClientError::Timeout { .. }),
            )) => format!("This can cut off devices or remove data. Counting them failed: {error}"),
            Err(error) => return Err(error),
        };
        eprint!("{}\nContinue? [y/N] ", escape(&effect));
        let mut answer = String::new();
        stdin().read_line(&mut answer)?;
        if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
            return Ok(());
        }
        Err(CommandError::Refused("canceled; nothing was changed".into()))
    }
}

/// "1 device", "2 devices".
pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Counts the rows of `devices` or `devices.modules` that meet a condition.
async fn count_rows(rest: &RestClient, source: &str, condition: &str) -> Result<u64, ClientError> {
    #[derive(Deserialize)]
    struct Row {
        total: u64,
    }
    let query = format!("SELECT COUNT() AS total FROM {source} WHERE {condition}");
    Ok(rest.query::<Row>(&query, 1, None).await?.rows.iter().map(|row| row.total).sum())
}

/// Joins the parts of an effect.
fn join(sentences: impl IntoIterator<Item = String>) -> Option<String> {
    sentences.into_iter().reduce(|all, next| format!("{all} {next}"))
}
