//! `ironhub enrollment registration`: the devices that have registered.

use clap::{Args, Subcommand};
use ironhub_client::provisioning::Collection::{self, Registrations};
use ironhub_client::{RestClient, Target};
use ironhub_domain::provisioning::view::RegistrationView;

use super::print_all;
use super::record::IdArgs;
use crate::CommandError;
use crate::confirmation::{Confirmation, devices};
use crate::output::print_json;
use crate::resource::{self, Listing, allow_missing, report_deletion};

#[derive(Clone, Debug, Subcommand)]
pub enum RegistrationCommand {
    /// List registrations
    List(ListArgs),
    /// Show a registration as JSON
    Show(IdArgs),
    /// Delete a registration, and revoke the certificates that the hub issued for it
    Delete(DeleteArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Only the registrations of this enrollment group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    #[command(flatten)]
    list: resource::ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Also delete the device with its twin, if it is in this hub
    #[arg(long)]
    with_device: bool,
    #[command(flatten)]
    target: IdArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

const LISTING: Listing<RegistrationView> = Listing {
    heading: &["ID", "GROUP", "DEVICE", "HUB", "UPDATED"],
    row: |state| {
        vec![
            state.registration_id.clone(),
            state.enrollment_group_id.clone().unwrap_or_default(),
            state.device_id.clone().unwrap_or_default(),
            state.assigned_hub.clone().unwrap_or_default(),
            state.last_updated_date_time_utc.iso8601(),
        ]
    },
    empty_hint: Some("No registrations. To see why devices were refused: ironhub enrollment log"),
};

pub(super) async fn run(command: &RegistrationCommand) -> Result<(), CommandError> {
    match command {
        RegistrationCommand::List(ListArgs { group, list }) => {
            let rest = list.connection.rest()?;
            if let Some(group) = group {
                check_group(&rest, group).await?;
            }
            print_all(&rest, Registrations, group.as_deref(), &LISTING, list.json).await
        }
        RegistrationCommand::Show(IdArgs { id, connection }) => {
            print_json(&connection.rest()?.registration(id).await?)
        }
        RegistrationCommand::Delete(args) => delete(args).await,
    }
}

/// Registrations outlive their group, so a missing group is an error only if it has left none.
async fn check_group(rest: &RestClient, group: &str) -> Result<(), CommandError> {
    let missing = match rest.enrollment(Collection::Groups, group).await {
        Err(error) if error.is_not_found() => error,
        found => return Ok(found.map(drop)?),
    };
    let mut continuation = None;
    loop {
        let (records, next): (Vec<RegistrationView>, _) =
            rest.provisioning_page(Registrations, Some(group), continuation.as_deref()).await?;
        if !records.is_empty() {
            eprintln!("the group {group} was deleted; these are its remaining registrations");
            return Ok(());
        }
        continuation = next;
        if continuation.is_none() {
            return Err(missing.into());
        }
    }
}

/// Deletes the device first, because only the registration names it.
async fn delete(args: &DeleteArgs) -> Result<(), CommandError> {
    let IdArgs { id, connection } = &args.target;
    let rest = connection.rest()?;
    args.confirmation.ask(devices::delete_registration(&rest, id, args.with_device)).await?;
    let assignment = match rest.registration(id).await {
        Ok(state) => state.device_id.zip(state.assigned_hub),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error.into()),
    };
    if let Some((device, hub)) = assignment.filter(|_| args.with_device) {
        if hub != rest.provisioning().await?.host_name {
            let why = format!(
                "device {device} is in the hub {hub:?}; delete it there, and omit --with-device"
            );
            return Err(CommandError::Refused(why));
        }
        let existed = allow_missing(rest.delete_identity(Target::device(&device)).await)?;
        report_deletion(&format!("device {device}"), existed);
    }
    let existed = allow_missing(rest.delete_provisioning_record(Registrations, id).await)?;
    report_deletion(&format!("registration {id}"), existed);
    Ok(())
}
