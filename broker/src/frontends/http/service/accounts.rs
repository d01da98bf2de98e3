//! `/accounts`: the logins for free topics that are not devices (docs/features/topics.md) [choice: Azure has no such API].

use ironhub_api::replies;
use ironhub_api::replies::management::ResourceList;
use ironhub_api::replies::topics::AccountView;
use ironhub_api::requests::topics::{AccountChange, DeleteAccount, PutAccount};
use ironhub_domain::console::Role;
use ironhub_domain::json::TextFields;
use ironhub_domain::topics::{AccessList, Account, Owner};

use super::request::{created_if, if_match, no_content, typed_reply, with_etag};
use super::topics::checked_router;
use crate::frontends::http::body;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, OBJECT, OWNER, Operation, Path, Policy, READ, Subject,
};

const BODY_BYTES_MAX: usize = 8192;
const READER: Access = Policy(READ, Path("accounts"));
const WRITER: Access = Policy(OWNER, Path("accounts"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["accounts"], "list_accounts", READER, |call| Box::pin(list(call)))
        .role(Role::Viewer)
        .doc("List the accounts for free topics", OBJECT),
    Operation::new("GET", &["accounts/{}"], "get_account", READER, |call| Box::pin(get(call)))
        .role(Role::Viewer)
        .doc("Get an account, with the rules that apply to it", OBJECT),
    Operation::new("PUT", &["accounts/{}"], "create_account", WRITER, |call| {
        Box::pin(put(call, true))
    })
    .role(Role::Owner)
    .doc("Create an account", &[(201, Json("Object"))])
    .body(Json("Account"))
    .errors(&[409])
    .changes(Subject::Hub, "Created the account {}"),
    Operation::new("PATCH", &["accounts/{}"], "update_account", WRITER, |call| {
        Box::pin(put(call, false))
    })
    .role(Role::Owner)
    .doc("Change an account. A new password closes its connections", OBJECT)
    .body(Json("Account"))
    .conditional()
    .changes(Subject::Hub, "Changed the account {}"),
    Operation::new("DELETE", &["accounts/{}"], "delete_account", WRITER, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete an account with its rules and sessions", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the account {}"),
];

fn to_view(account: &Account, access: Option<&AccessList>) -> AccountView {
    let grants = access
        .map(|access| access.grants(&Owner::Account(account.name.clone())))
        .unwrap_or_default();
    AccountView {
        name: account.name.clone(),
        groups: account.groups.clone(),
        wide_filters: account.has_wide_filters,
        rules: grants.rules().cloned().collect(),
    }
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&ResourceList {
        value: call
            .context
            .router
            .topic_access()
            .accounts()
            .values()
            .map(|account| to_view(account, None))
            .collect(),
    })
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let access = call.context.router.topic_access();
    let account = access
        .accounts()
        .get(call.id())
        .ok_or_else(|| HttpError::not_found("account", call.id()))?;
    Ok(with_etag(typed_reply(&to_view(account, Some(&access)))?, &account.etag()))
}

async fn put(call: Call<'_>, is_new: bool) -> Result<Reply, HttpError> {
    let (router, name) = (checked_router(&call)?, call.id());
    Account::check_name(name)?;
    let fields = TextFields::parse(&body::read(call.body, BODY_BYTES_MAX).await?)?;
    fields.allow_only(&["password", "passwordHash", "groups", "wideFilters"])?;
    let password_hash = match (fields.text("password")?, fields.text("passwordHash")?) {
        (Some(_), Some(_)) => {
            fields.refuse("passwordHash", "must not be given together with password")?
        }
        (None, None) if is_new => fields.refuse("password", "is required")?,
        (Some(password), None) if password.is_empty() => {
            fields.refuse("password", "must not be empty")?
        }
        (Some(password), None) => Some(router.passwords().hash(password).await?),
        (None, hash) => hash,
    };
    let groups =
        fields.has("groups").then(|| fields.texts("groups")).transpose()?.map(replies::Json);
    let change =
        AccountChange { password_hash, groups, has_wide_filters: fields.flag("wideFilters")? };
    let if_match = if_match(&call.head.headers)?.filter(|_| !is_new);
    let account = router.call(PutAccount { name: name.into(), change, is_new, if_match }).await?;
    Ok(created_if(is_new, typed_reply(&to_view(&account, Some(&router.topic_access())))?))
}

async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let if_match = if_match(&call.head.headers)?;
    checked_router(&call)?.call(DeleteAccount { name: call.id().into(), if_match }).await?;
    Ok(no_content())
}
