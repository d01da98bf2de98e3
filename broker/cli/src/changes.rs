//! `ironhub changes`: shows who changed what.

use clap::Args;
use ironhub_api::replies::changes::{ChangeKind, HubChange};

use super::CommandError;
use super::output::{escape, escape_optional};
use super::resource::{ListArgs, Listing};

const EXAMPLES: &str = "\
Show the newest changes, or those of one device or author:
  ironhub changes
  ironhub changes --contains dev1

Show only the changes of the hub itself, or its backups:
  ironhub changes --kind hub --limit 1000 --json
  ironhub changes --kind backup";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ChangesArgs {
    /// Only changes of this kind
    #[arg(long, value_name = "KIND", value_parser = ChangeKind::ALL.map(ChangeKind::label))]
    pub kind: Option<String>,
    /// Only changes whose description, ids, author or address contain this text
    #[arg(long, value_name = "TEXT")]
    pub contains: Option<String>,
    /// Maximum number of changes
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub limit: usize,
    #[command(flatten)]
    pub list: ListArgs,
}

const LISTING: Listing<HubChange> = Listing {
    heading: &["TIME", "AUTHOR", "ADDRESS", "CHANGE"],
    row,
    empty_hint: Some("No changes."),
};

pub async fn run(args: &ChangesArgs) -> Result<(), CommandError> {
    let rest = args.list.connection.rest()?;
    let mut output = LISTING.pages(args.list.json);
    let mut left = args.limit;
    let mut continuation = None;
    loop {
        let mut page = rest
            .changes(args.kind.as_deref(), args.contains.as_deref(), continuation.as_deref())
            .await?;
        page.changes.truncate(left);
        left -= page.changes.len();
        output.add(&page.changes)?;
        continuation = page.continuation;
        if left == 0 || continuation.is_none() {
            return output.finish();
        }
    }
}

fn row(change: &HubChange) -> Vec<String> {
    let author = match change.person.as_deref().unwrap_or(&change.policy) {
        "" => "the hub",
        name => name,
    };
    let doubt = if change.is_uncertain { " (failed, but may have taken effect)" } else { "" };
    vec![
        change.time.iso8601(),
        escape(author),
        escape_optional(&change.address),
        escape(&change.summary) + doubt,
    ]
}
