//! The rules that allow topics. Everything else is refused, and their order has no meaning.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::limits::TEMPLATES_MAX;
use super::{Account, Owner, SessionKey, name};
use crate::error::{HubError, invalid, refuse, truncate};
use crate::ids::DeviceId;

const VARIABLES: [&str; 4] = ["{deviceId}", "{moduleId}", "{clientId}", "{userName}"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TopicAction {
    Publish,
    Subscribe,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// `devices`, `device:ID`, `accounts`, `account:NAME` or `group:NAME`. A device includes its modules.
    pub who: String,
    pub allow: Vec<TopicAction>,
    /// Topic filters. A level can be `{deviceId}`, `{moduleId}`, `{clientId}` or `{userName}`.
    pub topics: Vec<String>,
}

impl Rule {
    pub fn check(&self) -> Result<(), HubError> {
        let variables = match (self.who.as_str(), self.who.split_once(':')) {
            ("devices", _) => &VARIABLES[..3],
            ("accounts", _) => &VARIABLES[2..],
            (_, Some(("device", id))) => DeviceId::new(id).map(|_| &VARIABLES[..3])?,
            (_, Some(("account" | "group", name))) => {
                Account::check_name(name).map(|()| &VARIABLES[2..])?
            }
            (who, _) => {
                return refuse(format!(
                    "who must be devices, device:ID, accounts, account:NAME or group:NAME, not {:?}",
                    truncate(who, 100)
                ));
            }
        };
        if !(1..=2).contains(&self.allow.len()) || self.topics.is_empty() {
            return refuse(format!(
                "the rule for {} must allow publish, subscribe or both, and have a topic",
                self.who
            ));
        }
        for topic in &self.topics {
            name::check_filter(topic)
                .map_err(|error| invalid(format!("topic {:?}: {error}", truncate(topic, 100))))?;
            if topic
                .split('/')
                .any(|level| level.contains(['{', '}']) && !variables.contains(&level))
            {
                return refuse(format!(
                    "topic {topic:?}: a variable must fill a whole level, and for {} be one of {}",
                    self.who,
                    variables.join(", ")
                ));
            }
        }
        Ok(())
    }
}

/// The rules with the same `who`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RuleSet {
    rules: Vec<Rule>,
    templates: TemplateTree,
}

/// Has a node for each level of the topics in rules, so that many rules do not make a check slow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TemplateTree {
    /// Sorted.
    children: Vec<(Box<str>, Self)>,
    /// For each action, the index of the first rule with a topic that ends here.
    first: [Option<usize>; 2],
}

impl TemplateTree {
    fn insert(&mut self, template: &str, actions: &[TopicAction], rule: usize) {
        let node = template.split('/').fold(self, |node, level| {
            let at = node.search(level).unwrap_or_else(|at| {
                node.children.insert(at, (level.into(), Self::default()));
                at
            });
            &mut node.children[at].1
        });
        for action in actions {
            node.first[*action as usize].get_or_insert(rule);
        }
    }

    fn search(&self, level: &str) -> Result<usize, usize> {
        self.children.binary_search_by_key(&level, |(level, _)| level)
    }

    /// The first rule that covers the remaining levels of a valid topic or filter. `has_value` takes a variable and a level.
    /// A value with `/`, `+` or `#` equals no level that it gets, so it cannot widen a rule.
    fn find(
        &self,
        action: TopicAction,
        name: Option<&str>,
        has_value: &dyn Fn(&str, &str) -> bool,
    ) -> Option<usize> {
        let child = |level: &str| self.search(level).ok().map(|at| &self.children[at].1);
        let for_all = child("#").and_then(|all| all.first[action as usize]);
        let for_name = match name.map(name::split_level) {
            None => self.first[action as usize],
            Some(("#", _)) => None,
            Some(("+", rest)) => child("+").and_then(|any| any.find(action, rest, has_value)),
            Some((level, rest)) => VARIABLES
                .into_iter()
                .filter(|variable| has_value(variable, level))
                .chain(["+"])
                .chain((!level.starts_with('{')).then_some(level))
                .filter_map(|wanted| child(wanted)?.find(action, rest, has_value))
                .min(),
        };
        for_all.into_iter().chain(for_name).min()
    }
}

fn resolve<'a>(variable: &str, key: &'a SessionKey) -> Option<&'a str> {
    match (variable, &key.owner) {
        ("{clientId}", _) => Some(&key.client_id),
        ("{deviceId}", Owner::Device(identity)) => Some(identity.device.as_str()),
        ("{moduleId}", Owner::Device(identity)) => identity.module_name(),
        ("{userName}", Owner::Account(name)) => Some(name),
        _ => None,
    }
}

/// The document with all rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RuleList {
    pub rules: Vec<Rule>,
}

impl RuleList {
    pub fn check(&self) -> Result<(), HubError> {
        let mut counts = BTreeMap::new();
        for rule in &self.rules {
            rule.check()?;
            let count = counts.entry(&rule.who).or_insert(0);
            *count += rule.topics.len();
            if *count > TEMPLATES_MAX {
                return refuse(format!(
                    "too many topics for {}, the maximum is {TEMPLATES_MAX}",
                    rule.who
                ));
            }
        }
        Ok(())
    }
}

/// The accounts and rules that are in force.
#[derive(Debug, Default)]
pub struct AccessList {
    accounts: BTreeMap<String, Account>,
    rules: BTreeMap<String, Arc<RuleSet>>,
}

impl AccessList {
    pub fn new(accounts: Vec<Account>, list: RuleList) -> Self {
        let mut rules = BTreeMap::<_, Arc<RuleSet>>::new();
        for rule in list.rules {
            let set = Arc::make_mut(rules.entry(rule.who.clone()).or_default());
            for template in &rule.topics {
                set.templates.insert(template, &rule.allow, set.rules.len());
            }
            set.rules.push(rule);
        }
        Self {
            accounts: accounts.into_iter().map(|account| (account.name.clone(), account)).collect(),
            rules,
        }
    }

    pub fn accounts(&self) -> &BTreeMap<String, Account> {
        &self.accounts
    }

    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    pub fn grants(&self, owner: &Owner) -> Grants {
        let (mut names, mut has_wide_filters) = (Vec::new(), false);
        match owner {
            Owner::Device(identity)
                if self.has_rules() && !Account::is_identity(&identity.device) =>
            {
                names.extend([owner.label(), "devices".into()])
            }
            Owner::Account(name) => {
                if let Some(account) = self.accounts.get(name) {
                    names.extend([owner.label(), "accounts".into()]);
                    names.extend(account.groups.iter().map(|group| format!("group:{group}")));
                    has_wide_filters = account.has_wide_filters;
                }
            }
            Owner::Device(_) | Owner::Group | Owner::Watch => {}
        }
        Grants {
            rules: names.iter().filter_map(|who| self.rules.get(who).cloned()).collect(),
            has_wide_filters,
        }
    }
}

/// The rules of one owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    rules: Vec<Arc<RuleSet>>,
    has_wide_filters: bool,
}

impl Grants {
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().flat_map(|set| &set.rules)
    }

    /// The first rule that allows a valid topic, or all topics of a valid filter.
    pub fn find(&self, key: &SessionKey, action: TopicAction, name: &str) -> Option<&Rule> {
        self.find_with(action, name::strip_share(name), &|variable, level| {
            resolve(variable, key) == Some(level)
        })
    }

    fn find_with(
        &self,
        action: TopicAction,
        name: &str,
        has_value: &dyn Fn(&str, &str) -> bool,
    ) -> Option<&Rule> {
        self.rules
            .iter()
            .find_map(|set| set.rules.get(set.templates.find(action, Some(name), has_value)?))
    }

    pub fn allows(&self, key: &SessionKey, action: TopicAction, name: &str) -> bool {
        self.find(key, action, name).is_some()
    }

    /// Whether a subscription is granted. A shared one is never wide, because it would take messages from the other members.
    pub fn admits(&self, key: &SessionKey, filter: &str) -> bool {
        self.has_wide_filters && !self.is_empty() && !name::is_shared(filter)
            || self.allows(key, TopicAction::Subscribe, filter)
    }

    /// Whether a granted filter also matches topics that the session must not get.
    pub(super) fn is_wide(&self, key: &SessionKey, filter: &str) -> bool {
        !self.passes(key, filter)
    }

    /// Whether the owner of this session may subscribe to a topic with some client id.
    pub(super) fn allows_any_client(&self, key: &SessionKey, topic: &str) -> bool {
        let has_value = |variable: &str, level: &str| {
            variable == "{clientId}" || resolve(variable, key) == Some(level)
        };
        self.find_with(TopicAction::Subscribe, topic, &has_value).is_some()
    }

    /// Whether a session may get a message that matches one of its subscriptions.
    pub(super) fn passes(&self, key: &SessionKey, topic: &str) -> bool {
        !self.has_wide_filters || self.allows(key, TopicAction::Subscribe, topic)
    }
}
