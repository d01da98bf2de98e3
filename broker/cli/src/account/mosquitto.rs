//! Converts the `password_file` and the `acl_file` of mosquitto (mosquitto.conf(5)). In doubt, it grants less.
//!
//! In mosquitto, the first match decides in this order: the `topic deny` lines of the user, its other `topic` lines, the
//! `pattern deny` lines, and the other `pattern` lines.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ironhub_domain::topics::name::{NameError, check_filter, is_reserved};
use ironhub_domain::topics::{Account, PasswordHash, RuleList, TopicAction};
use serde::Serialize;

use crate::topic::rules::{self, BOTH, PUBLISH, SUBSCRIBE};

/// Without an `acl_file`, mosquitto allows everything.
pub(super) const DEFAULT_ACL: &str = "pattern readwrite #";
const CLIENT_ID: &str = "{clientId}";
const USER_NAME: &str = "{userName}";

/// A line that is not imported. The reason never contains a password.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[error("{file}, line {line}: {reason}")]
pub(super) struct Problem {
    file: &'static str,
    line: usize,
    reason: String,
}

impl Problem {
    pub(super) fn in_passwords(line: usize, reason: impl ToString) -> Self {
        Self { file: "password_file", line, reason: reason.to_string() }
    }

    fn in_acl(line: usize, reason: impl ToString) -> Self {
        Self { file: "acl_file", line, reason: reason.to_string() }
    }
}

pub(super) struct User<'a> {
    pub line: usize,
    pub password: &'a str,
    pub is_hashed: bool,
}

/// Returns the valid users of a password file by their names.
pub(super) fn read_users<'a>(
    text: &'a str,
    problems: &mut BTreeSet<Problem>,
) -> BTreeMap<&'a str, User<'a>> {
    let has_hashes = number_lines(text).any(|(_, text)| split(text, ':').1.starts_with('$'));
    let (mut users, mut names) = (BTreeMap::new(), BTreeSet::new());
    for (line, text) in number_lines(text) {
        let (name, password) = split(text, ':');
        let reason = if password.is_empty() {
            "the line must be NAME:PASSWORD".into()
        } else if let Err(error) = Account::check_name(name) {
            error.to_string()
        } else if !names.insert(name) {
            users.remove(name);
            format!("{name} has several lines, so all of them are left out")
        } else if has_hashes && let Err(error) = PasswordHash::parse(password) {
            // Among hashes, a text such as `!` locks the user out. It must not become a password.
            error.to_string()
        } else {
            users.insert(name, User { line, password, is_hashed: has_hashes });
            continue;
        };
        problems.insert(Problem::in_passwords(line, reason));
    }
    users
}

#[derive(Default)]
pub(super) struct AclFile<'a> {
    /// By user. The lines before the first `user` are for anonymous clients.
    topics: BTreeMap<Option<&'a str>, Vec<AclLine<'a>>>,
    patterns: Vec<AclLine<'a>>,
}

struct AclLine<'a> {
    number: usize,
    /// Empty for `deny`.
    actions: &'static [TopicAction],
    filter: &'a str,
    is_pattern: bool,
}

impl<'a> AclFile<'a> {
    /// Fails at an invalid line, as mosquitto does. Skipping a misspelled `user` or `deny` would grant too much.
    pub(super) fn parse(text: &'a str) -> Result<Self, Problem> {
        let (mut file, mut user) = (Self::default(), None);
        for (number, text) in number_lines(text) {
            match split(text, ' ') {
                ("user", name) if !name.is_empty() => user = Some(name),
                ("topic", rest) => {
                    file.topics.entry(user).or_default().push(AclLine::parse(number, rest, false)?)
                }
                ("pattern", rest) => file.patterns.push(AclLine::parse(number, rest, true)?),
                _ => return Err(Problem::in_acl(number, "expected user NAME, topic or pattern")),
            }
        }
        Ok(file)
    }

    /// Returns the rules for `users`, the only members of `group`.
    pub(super) fn convert(
        &self,
        users: &BTreeSet<&str>,
        group: &str,
        problems: &mut BTreeSet<Problem>,
    ) -> RuleList {
        let mut grants = Vec::new();
        for (user, lines) in &self.topics {
            for line in lines.iter().filter(|line| !line.is_denial()) {
                let grant = match user {
                    Some(user) if users.contains(user) => self.grant(line, user),
                    Some(user) => Err(format!("the user {user} is not imported")),
                    None => Err("anonymous clients need an account".into()),
                };
                grants.push((line, grant));
            }
        }
        for line in self.patterns.iter().filter(|line| !line.is_denial()) {
            let each = Vec::from_iter(users.iter().map(|user| (line, self.grant(line, user))));
            let template = line.expand(USER_NAME);
            // One rule for the group keeps the list short.
            if !each.is_empty()
                && each.iter().all(|(_, grant)| grant.is_ok())
                && fills_levels(&template, USER_NAME)
            {
                grants.push((line, Ok((format!("group:{group}"), template))));
            } else {
                grants.extend(each);
            }
        }
        let mut lists = BTreeMap::<String, RuleList>::new();
        for (line, grant) in grants {
            match grant {
                Ok((who, topic)) => {
                    rules::add(lists.entry(who.clone()).or_default(), &who, line.actions, &[topic])
                }
                Err(reason) => problems
                    .extend([Problem::in_acl(line.number, format!("{}: {reason}", line.filter))]),
            }
        }
        RuleList { rules: lists.into_values().flat_map(|list| list.rules).collect() }
    }

    /// Returns `who` and the topic of the rule that gives a line to a user, or the reason against it.
    fn grant(&self, line: &AclLine<'_>, user: &str) -> Result<(String, String), String> {
        let topic = line.expand(user);
        check_filter(&topic).map_err(|error| error.to_string())?;
        if line.filter.contains(['{', '}']) {
            return Err("a rule can contain braces only around a variable".into());
        }
        if !fills_levels(&topic, CLIENT_ID) {
            return Err("%c must fill a whole level".into());
        }
        let own = self.topics.get(&Some(user)).into_iter().flatten();
        let mut earlier = own.chain(self.patterns.iter().filter(|_| line.is_pattern));
        match earlier.find(|other| other.is_denial() && overlaps(&topic, &other.expand(user))) {
            Some(denial) => Err(format!(
                "line {} denies {} to {user}, and rules cannot deny; list the allowed topics instead",
                denial.number, denial.filter
            )),
            None => Ok((format!("account:{user}"), topic)),
        }
    }
}

impl<'a> AclLine<'a> {
    fn parse(number: usize, text: &'a str, is_pattern: bool) -> Result<Self, Problem> {
        let (actions, filter) = match split(text, ' ') {
            (filter, "") | ("readwrite", filter) => (BOTH, filter),
            ("read", filter) => (SUBSCRIBE, filter),
            ("write", filter) => (PUBLISH, filter),
            ("deny", filter) => (&[][..], filter),
            _ => return Err(Problem::in_acl(number, "expected read, write, readwrite or deny")),
        };
        match check_filter(filter) {
            Err(NameError::Malformed(reason)) => Err(Problem::in_acl(number, reason)),
            _ => Ok(Self { number, actions, filter, is_pattern }),
        }
    }

    fn is_denial(&self) -> bool {
        self.actions.is_empty()
    }

    fn expand(&self, user: &str) -> String {
        if !self.is_pattern {
            return self.filter.into();
        }
        // In this order, because a user name can contain `%c`.
        self.filter.replace("%c", CLIENT_ID).replace("%u", user)
    }
}

fn fills_levels(filter: &str, variable: &str) -> bool {
    filter.split('/').all(|level| level == variable || !level.contains(variable))
}

/// Whether a free topic may match both filters, with any client id.
fn overlaps(allowed: &str, denied: &str) -> bool {
    if is_reserved(denied) {
        return false;
    }
    let (mut allowed_levels, mut denied_levels) = (allowed.split('/'), denied.split('/'));
    loop {
        match (allowed_levels.next(), denied_levels.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(_), Some(level)) if level.contains(CLIENT_ID) => {
                // A client id with `/` spans several levels, but then matches no rule with its variable.
                if !allowed.contains(CLIENT_ID) {
                    return true;
                }
            }
            (Some("+" | CLIENT_ID), Some(_)) | (Some(_), Some("+")) => {}
            (one, other) if one == other => {}
            _ => return false,
        }
    }
}

/// Skips comments and empty lines.
fn number_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim_ascii))
        .filter(|(_, text)| !text.is_empty() && !text.starts_with('#'))
}

fn split(text: &str, separator: char) -> (&str, &str) {
    let (first, rest) = text.split_once(separator).unwrap_or((text, ""));
    (first.trim_ascii(), rest.trim_ascii())
}
