//! `/backups`: backups of the whole hub [choice: Azure IoT Hub has nothing like it]. They contain all keys, so they require
//! a policy with all permissions. `docs/operations/backup.md` describes the operations.

use hyper::header::HeaderValue;
use ironhub_domain::console::Role;

use super::cluster::{cluster, number};
use super::request::{content_reply, no_content, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Any, Call, Nothing, OBJECT, OWNER, Operation, Path, Subject,
};

const ACCESS: Access = Access::Policy(OWNER, Path("backups"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["backups"], "get_backups", ACCESS, |call| Box::pin(list(call)))
        .at_leader()
        .role(Role::Owner)
        .doc("Get the time of the latest stored backup, and the ids of running ones", OBJECT),
    Operation::new("POST", &["backups"], "begin_backup", ACCESS, |call| Box::pin(begin(call)))
        .at_leader()
        .doc("Begin a backup, and get its id", OBJECT)
        .changes(Subject::Backup, "Began a backup"),
    Operation::new("GET", &["backups/{}/parts/{}"], "read_backup", ACCESS, |call| {
        Box::pin(read(call))
    })
    .at_leader()
    .doc("Get the next part of a backup, or 204 after the last one", &[(200, Any), (204, Nothing)]),
    Operation::new("POST", &["backups/{}/stored"], "note_backup", ACCESS, |call| {
        Box::pin(note(call))
    })
    .at_leader()
    .doc("Report that a backup is complete and stored", OBJECT)
    .changes(Subject::Backup, "Stored a backup"),
    Operation::new("DELETE", &["backups/{}"], "cancel_backup", ACCESS, |call| {
        Box::pin(cancel(call))
    })
    .at_leader()
    .doc("Cancel a running backup", OBJECT)
    .changes(Subject::Backup, "Ended a backup without storing it"),
];

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.list_backups().await?)
}

async fn begin(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.begin_backup().await?)
}

async fn note(call: Call<'_>) -> Result<Reply, HttpError> {
    cluster(&call)?.note_backup(number("backup", call.id())?).await?;
    list(call).await
}

async fn cancel(call: Call<'_>) -> Result<Reply, HttpError> {
    cluster(&call)?.cancel_backup(number("backup", call.id())?).await?;
    list(call).await
}

async fn read(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = number("backup", call.id())?;
    let part = cluster(&call)?.read_backup(id, number("part", call.name())?);
    let Some(part) = part.await? else { return Ok(no_content()) };
    Ok(content_reply(HeaderValue::from_static("application/octet-stream"), part))
}
