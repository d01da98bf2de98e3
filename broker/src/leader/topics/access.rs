//! The accounts and rules of free topics: documents of the system partition, and facts on every node.

use std::sync::Arc;

use ironhub_api::requests::topics::AccountChange;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::topics::{AccessList, Account, Owner, RuleList};

use crate::clock;
use crate::leader::system::documents::read;
use crate::leader::{HubState, Leader, random_values};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The ETag of the rules before their first change.
const FIRST_ETAG: &str = "0";

impl HubState {
    pub(in crate::leader) fn refresh_topic_access(&self) -> Result<(), HubError> {
        let accounts =
            records::documents(self.store(), DocumentKind::Account).map_err(hub_error)?;
        let access = AccessList::new(
            accounts.iter().map(read).collect::<Result<_, _>>()?,
            self.read_topic_rules()?.0,
        );
        self.facts().topic_access.store(Arc::new(access));
        Ok(())
    }

    /// Returns the rules and their ETag.
    pub(in crate::leader) fn read_topic_rules(&self) -> Result<(RuleList, String), HubError> {
        match records::documents(self.store(), DocumentKind::TopicRules).map_err(hub_error)?.pop() {
            Some(document) => Ok((read(&document)?, document.etag)),
            None => Ok((RuleList::default(), FIRST_ETAG.into())),
        }
    }
}

#[derive(Clone, Copy)]
pub(in crate::leader) struct TopicAccess<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(in crate::leader) fn topic_access(&self) -> TopicAccess<'_> {
        TopicAccess { leader: self }
    }
}

impl TopicAccess<'_> {
    pub(in crate::leader) async fn put_rules(
        self,
        rules: &RuleList,
        if_match: &IfMatch,
    ) -> Result<String, HubError> {
        let _lock = self.leader.system()?.topic_access.lock().await;
        rules.check()?;
        let (_, etag) = self.leader.state.read_topic_rules()?;
        if_match.check_tag(&etag)?;
        self.replace_rules(rules, etag).await?;
        Ok(self.leader.state.read_topic_rules()?.1)
    }

    async fn replace_rules(self, rules: &RuleList, etag: String) -> Result<(), HubError> {
        self.leader
            .system_records()
            .put_body(rules, PutMode::CreateOrUpdate(IfMatch::Tags(vec![etag])))
            .await
    }

    pub(in crate::leader) async fn put_account(
        self,
        name: String,
        change: AccountChange,
        is_new: bool,
        if_match: IfMatch,
    ) -> Result<Account, HubError> {
        let _lock = self.leader.system()?.topic_access.lock().await;
        let records = self.leader.system_records();
        let (former, mode) = if is_new {
            (
                Account {
                    name,
                    generation: random_values::generate(clock::now()).generation,
                    ..Account::default()
                },
                PutMode::Create,
            )
        } else {
            let document = records.document(DocumentKind::Account, &name)?;
            (read(&document)?, PutMode::Update(IfMatch::Tags(vec![document.etag])))
        };
        if_match.check_tag(&former.etag())?;
        let account = Account {
            password_hash: change.password_hash.unwrap_or(former.password_hash),
            groups: change.groups.map_or(former.groups, |groups| groups.0),
            has_wide_filters: change.has_wide_filters.unwrap_or(former.has_wide_filters),
            ..former
        };
        account.check()?;
        records.put_body(&account, mode).await?;
        Ok(account)
    }

    /// Deletes the rules first, so that no later account gets them after a failure.
    pub(in crate::leader) async fn delete_account(
        self,
        name: String,
        if_match: IfMatch,
    ) -> Result<(), HubError> {
        let _lock = self.leader.system()?.topic_access.lock().await;
        let records = self.leader.system_records();
        let account: Account = read(&records.document(DocumentKind::Account, &name)?)?;
        if_match.check_tag(&account.etag())?;
        let ((mut list, etag), who) =
            (self.leader.state.read_topic_rules()?, Owner::Account(name.clone()).label());
        if list.rules.extract_if(.., |rule| rule.who == who).count() > 0 {
            self.replace_rules(&list, etag).await?;
        }
        records.delete_document(DocumentKind::Account, &name, IfMatch::Any).await
    }
}
