//! The commands that enrollments and groups share.

use clap::{Args, Subcommand};
use ironhub_client::provisioning::Collection;
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::provisioning::view::{AttestationView, EnrollmentView};
use serde_json::{Value, json};

use super::options::EnrollmentOptions;
use super::print_all;
use crate::confirmation::{Confirmation, devices};
use crate::connection::ConnectionArgs;
use crate::output::{print_json, println};
use crate::resource::{ListArgs, Listing, allow_missing, report_deletion};
use crate::{CommandError, hint};

/// Attempts to change a record that other clients change at the same time.
const ATTEMPTS_MAX: usize = 5;

pub(super) const GROUP_EXAMPLES: &str = "\
Accept devices with derived keys, or with certificates from your authority:
  ironhub enrollment group create sensors
  ironhub enrollment group create cameras --certificate line1-ca.pem

List its devices:
  ironhub enrollment registration list --group sensors

Refuse further registrations. Devices that have registered can still connect:
  ironhub enrollment group disable sensors";

#[derive(Clone, Debug, Subcommand)]
pub enum RecordCommand {
    /// Create an enrollment. For one device with keys, print the primary key
    Create(ChangeArgs),
    /// Show an enrollment as JSON
    Show(ShowArgs),
    /// List enrollments
    List(ListArgs),
    /// Change the given options of an enrollment, for later registrations
    Update {
        #[command(flatten)]
        args: ChangeArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Refuse further registrations; registered devices can still connect
    Disable {
        #[command(flatten)]
        args: IdArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Accept registrations again
    Enable(IdArgs),
    /// Delete an enrollment; its devices stay
    Delete {
        #[command(flatten)]
        args: IdArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Debug, Args)]
pub struct IdArgs {
    /// Registration id of the device, or id of the group
    #[arg(value_name = "ID")]
    pub(super) id: String,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    options: EnrollmentOptions,
    #[command(flatten)]
    target: IdArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Include the keys
    #[arg(long)]
    keys: bool,
    #[command(flatten)]
    target: IdArgs,
}

const LISTING: Listing<EnrollmentView> = Listing {
    heading: &["ID", "STATUS", "CREDENTIAL", "ALLOCATION", "ASSIGNED HUB"],
    row,
    empty_hint: Some("No enrollments. See: ironhub enrollment --help"),
};

pub(super) async fn run(
    collection: Collection,
    command: &RecordCommand,
) -> Result<(), CommandError> {
    match command {
        RecordCommand::Create(args) => create(collection, args).await,
        RecordCommand::Show(ShowArgs { keys, target }) => {
            let rest = target.connection.rest()?;
            let mut record = rest.enrollment(collection, &target.id).await?;
            if *keys {
                record.attestation = rest.attestation(collection, &target.id).await?;
            }
            print_json(&record)
        }
        RecordCommand::List(args) => {
            print_all(&args.connection.rest()?, collection, None, &LISTING, args.json).await
        }
        RecordCommand::Update { args: ChangeArgs { options, target }, confirmation } => {
            let rest = target.connection.rest()?;
            let effect =
                devices::change_enrollment(&rest, collection, &target.id, options.change());
            confirmation.ask(effect).await?;
            update(collection, target, "updated", |record| options.apply(collection, record)).await
        }
        RecordCommand::Disable { args, confirmation } => {
            confirmation
                .ask(devices::end_enrollment(&args.connection.rest()?, collection, &args.id))
                .await?;
            set_status(collection, args, "disabled").await
        }
        RecordCommand::Enable(args) => set_status(collection, args, "enabled").await,
        RecordCommand::Delete { args, confirmation } => {
            confirmation
                .ask(devices::end_enrollment(&args.connection.rest()?, collection, &args.id))
                .await?;
            delete(collection, args).await
        }
    }
}

/// Fails if only the other kind has this id, because its keys would stay valid unnoticed.
async fn delete(collection: Collection, args: &IdArgs) -> Result<(), CommandError> {
    let id = &args.id;
    let rest = args.connection.rest()?;
    let existed = allow_missing(rest.delete_provisioning_record(collection, id).await)?;
    let (other, kind, command) = match collection {
        Collection::Groups => (Collection::Enrollments, "individual enrollment", "enrollment"),
        _ => (Collection::Groups, "enrollment group", "enrollment group"),
    };
    if !existed && allow_missing(rest.enrollment(other, id).await.map(drop))? {
        return Err(CommandError::Refused(format!(
            "{id} is an {kind}; to delete it, run: ironhub {command} delete {id}"
        )));
    }
    report_deletion(id, existed);
    Ok(())
}

async fn create(collection: Collection, args: &ChangeArgs) -> Result<(), CommandError> {
    let IdArgs { id, connection } = &args.target;
    let is_group = collection == Collection::Groups;
    let member = if is_group { "enrollmentGroupId" } else { "registrationId" };
    let mut record = json!({ member: id, "attestation": { "type": "symmetricKey" } });
    args.options.apply(collection, &mut record)?;
    let has_keys = record["attestation"]["type"] == "symmetricKey";
    let rest = connection.rest()?;
    if let Some(error) = rest.change_enrollments(collection, "create", &[record]).await?.first() {
        return Err(CommandError::Refused(error.error_status.clone()));
    }
    eprintln!("created {id}");
    match (has_keys, is_group) {
        (true, false) => println(&primary_key(&rest, collection, id).await?)?,
        (true, true) => hint(&format!(
            "Print the keys of its devices: ironhub enrollment derive-keys {id} ID..."
        )),
        (false, _) => {}
    }
    Ok(())
}

pub(super) async fn primary_key(
    rest: &RestClient,
    collection: Collection,
    id: &str,
) -> Result<String, CommandError> {
    match rest.attestation(collection, id).await? {
        AttestationView::SymmetricKey { symmetric_key } => Ok(symmetric_key.primary),
        AttestationView::X509 { .. } => {
            Err(CommandError::Refused(format!("{id} has certificates, not keys")))
        }
    }
}

async fn set_status(
    collection: Collection,
    args: &IdArgs,
    status: &str,
) -> Result<(), CommandError> {
    let change = |record: &mut Value| {
        record["provisioningStatus"] = status.into();
        Ok(())
    };
    update(collection, args, status, change).await
}

/// Starts again after a conflict, so that it never overwrites the change of another client.
async fn update(
    collection: Collection,
    IdArgs { id, connection }: &IdArgs,
    result: &str,
    change: impl Fn(&mut Value) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let rest = connection.rest()?;
    for _ in 0..ATTEMPTS_MAX {
        let before = rest.enrollment(collection, id).await?;
        let mut record = json!(before);
        change(&mut record)?;
        match rest.update_enrollment(collection, id, &record, &before.etag).await {
            Ok(_) => {
                eprintln!("{result} {id}");
                return Ok(());
            }
            Err(ClientError::Refused { status: 412, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(CommandError::Refused(format!("other clients keep changing {id}; try again")))
}

fn row(record: &EnrollmentView) -> Vec<String> {
    let credential = match record.attestation {
        AttestationView::SymmetricKey { .. } => "symmetricKey",
        AttestationView::X509 { .. } => "x509",
    };
    let hub = record.registration_state.as_ref().and_then(|state| state.assigned_hub.as_deref());
    let allocation = record.allocation_policy.as_deref().unwrap_or("hashed");
    [
        record.id.as_str(),
        &record.provisioning_status,
        credential,
        allocation,
        hub.unwrap_or_default(),
    ]
    .map(Into::into)
    .into()
}
