//! `ironhub account import`: creates accounts and rules from the files of mosquitto.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use ironhub_client::{AccountFields, ClientError, RestClient, retry};
use ironhub_domain::topics::{Rule, RuleList};
use serde::Serialize;

use super::mosquitto::{self, AclFile, Problem, User};
use super::parse_name;
use crate::confirmation::{Confirmation, count, topics as effects};
use crate::output::{escape, join_ids, print_json};
use crate::topic::{OutputArgs, rules, to_usage};
use crate::{CommandError, progress_bar};

pub(super) const EXAMPLES: &str = "\
Show the resulting rules, then import. Clients keep their passwords:
  ironhub account import --password-file passwd --acl-file acl --dry-run
  ironhub account import --password-file passwd --acl-file acl

Rules cannot deny, so a line that overlaps a deny line is left out. The command lists each line
that it leaves out, imports the others, and then has the exit code 1.
Repeat it after a change of the files: it replaces the passwords and rules of its accounts.";

#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// The password_file of mosquitto, with hashes or in plain text
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
    /// The acl_file of mosquitto [default: allow all topics, as mosquitto does]
    #[arg(long, value_name = "FILE")]
    acl_file: Option<PathBuf>,
    /// Group of the imported accounts, which gets the pattern lines. Use one for each password file
    #[arg(long, value_name = "NAME", default_value = "mosquitto", value_parser = parse_name)]
    group: String,
    /// Only show the changes
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct ImportReport<'a> {
    created: BTreeSet<&'a str>,
    updated: BTreeSet<&'a str>,
    rules: Vec<Rule>,
    /// The earlier rules of the imported accounts and their group, with the topics that `rules` no longer list.
    removed: Vec<Rule>,
    problems: BTreeSet<Problem>,
}

pub(super) async fn run(args: &ImportArgs) -> Result<(), CommandError> {
    let passwords = read(&args.password_file)?;
    let acl = args.acl_file.as_deref().map_or(Ok(mosquitto::DEFAULT_ACL.into()), read)?;
    let acl = AclFile::parse(&acl).map_err(|problem| CommandError::Usage(problem.to_string()))?;
    let mut problems = BTreeSet::new();
    let mut users = mosquitto::read_users(&passwords, &mut problems);
    let rest = args.output.connection.rest()?;
    let updated = match_accounts(&rest, &args.group, &mut users, &mut problems).await?;
    let names = BTreeSet::from_iter(users.keys().copied());
    let list = acl.convert(&names, &args.group, &mut problems);
    list.check().map_err(to_usage)?;
    let (former, _) = rest.topic_rules().await?;
    let removed =
        find_removed(replace_rules(&mut former.clone(), &names, &args.group, &[]), &list.rules);
    let report =
        ImportReport { created: &names - &updated, updated, rules: list.rules, removed, problems };
    for problem in &report.problems {
        eprintln!("{}", escape(&problem.to_string()));
    }
    if args.acl_file.is_none() {
        if !report.updated.is_empty()
            && !report.rules.iter().all(|rule| former.rules.contains(rule))
        {
            return Err(CommandError::Refused(
                "this would open all topics to the accounts of an earlier import; add --acl-file"
                    .into(),
            ));
        }
        eprintln!("without --acl-file, the accounts may use all free topics");
    }
    if former.rules.iter().any(|rule| rule.who == "accounts") {
        eprintln!("the hub has rules for all accounts, which also apply to the imported ones");
    }
    for Rule { who, topics, .. } in &report.removed {
        eprintln!("the import removes the rule for {who} with {}", escape(&topics.join(", ")));
    }
    if !args.dry_run {
        args.confirmation.ask(async { Ok(effects::import_again(report.updated.len())) }).await?;
        rules::modify(&rest, |list| replace_rules(list, &names, &args.group, &report.rules))
            .await?;
        store_accounts(&rest, &args.group, &users, &report.updated).await.inspect_err(|_| {
            eprintln!("the import is incomplete; you can repeat it");
        })?;
    }
    print_report(&report, args)
}

fn read(path: &Path) -> Result<String, CommandError> {
    std::fs::read_to_string(path)
        .map_err(|error| CommandError::Usage(format!("cannot read {}: {error}", path.display())))
}

/// Returns the users of an earlier import, and removes those with the name of another account.
async fn match_accounts<'a>(
    rest: &RestClient,
    group: &String,
    users: &mut BTreeMap<&'a str, User<'a>>,
    problems: &mut BTreeSet<Problem>,
) -> Result<BTreeSet<&'a str>, CommandError> {
    let (mut imported, mut unlisted) = (BTreeSet::new(), Vec::new());
    for account in rest.accounts().await? {
        match (users.get_key_value(account.name.as_str()), account.groups.contains(group)) {
            (Some((&name, _)), true) => imported.extend([name]),
            (Some((&name, user)), false) => {
                let reason = format!("the account {name} exists, and is not in the group {group}");
                problems.insert(Problem::in_passwords(user.line, reason));
                users.remove(name);
            }
            (None, true) => unlisted.push(account.name),
            (None, false) => {}
        }
    }
    if unlisted.is_empty() {
        return Ok(imported);
    }
    // They would get the patterns of a file that does not know them.
    Err(CommandError::Refused(format!(
        "the group {group} has accounts without a valid line in the password file: {}. Delete them, \
         or import the files of another broker with --group NAME",
        join_ids(unlisted, ", ")
    )))
}

/// Returns the replaced rules.
fn replace_rules(
    list: &mut RuleList,
    names: &BTreeSet<&str>,
    group: &str,
    rules: &[Rule],
) -> Vec<Rule> {
    let replaced =
        Vec::from_iter(list.rules.extract_if(.., |rule| match rule.who.split_once(':') {
            Some(("account", name)) => names.contains(name),
            who => who == Some(("group", group)),
        }));
    list.rules.extend_from_slice(rules);
    replaced
}

fn find_removed(mut replaced: Vec<Rule>, rules: &[Rule]) -> Vec<Rule> {
    let kept = BTreeSet::from_iter(rules.iter().flat_map(|Rule { who, allow, topics }| {
        topics.iter().flat_map(move |topic| allow.iter().map(move |action| (who, action, topic)))
    }));
    replaced.retain_mut(|Rule { who, allow, topics }| {
        topics.retain(|topic| !allow.iter().all(|action| kept.contains(&(who, action, topic))));
        !topics.is_empty()
    });
    replaced
}

async fn store_accounts(
    rest: &RestClient,
    group: &String,
    users: &BTreeMap<&str, User<'_>>,
    existing: &BTreeSet<&str>,
) -> Result<(), ClientError> {
    let bar = progress_bar::percentage(users.len() as u64, "Importing accounts");
    for (name, user) in bar.wrap_iter(users.iter()) {
        let mut fields = AccountFields {
            password: (!user.is_hashed).then_some(user.password),
            password_hash: user.is_hashed.then_some(user.password),
            groups: None,
            wide_filters: Some(true),
        };
        if existing.contains(name) {
            retry(async || rest.update_account(name, &fields).await).await?;
        } else {
            fields.groups = Some(std::slice::from_ref(group));
            rest.create_account(name, &fields).await?;
        }
    }
    Ok(())
}

fn print_report(report: &ImportReport<'_>, args: &ImportArgs) -> Result<(), CommandError> {
    if args.output.json { print_json(report) } else { rules::RULES.print(&report.rules, false) }?;
    eprintln!(
        "{} {} ({} new) and {}",
        if args.dry_run { "would import" } else { "imported" },
        count((report.created.len() + report.updated.len()) as u64, "account"),
        report.created.len(),
        count(report.rules.len() as u64, "rule"),
    );
    if report.problems.is_empty() {
        return Ok(());
    }
    Err(CommandError::Refused(
        "the listed lines are left out; change them and repeat the import".into(),
    ))
}
