//! `ironhub enrollment certificate`: the certificates that the hub issues to devices.

use clap::{Args, Subcommand};
use ironhub_domain::provisioning::view::IssuedView;

use super::batch::{RequestArgs, create_requests};
use super::record::IdArgs;
use crate::confirmation::{Confirmation, devices};
use crate::connection::ConnectionArgs;
use crate::output::{label, println};
use crate::resource::Listing;
use crate::{CommandError, hint};

pub(super) const EXAMPLES: &str = "\
Let the devices of a group ask for certificates, and create their keys and requests:
  ironhub enrollment group update sensors --issue-certificates
  ironhub enrollment certificate request sn-001 sn-002 --out batch

Close the connection of a device, and refuse its certificates:
  ironhub enrollment certificate revoke sn-001";

#[derive(Clone, Debug, Subcommand)]
pub enum CertificateCommand {
    /// Create private keys and certificate requests for devices, without a hub
    Request(RequestArgs),
    /// List the last certificates of a device
    List(ListArgs),
    /// Revoke the certificates of a device, and close the connections that use them
    Revoke(RevokeArgs),
    /// Print the certificate of the authority that signs them
    Authority(ConnectionArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Print a JSON array
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: IdArgs,
}

#[derive(Clone, Debug, Args)]
pub struct RevokeArgs {
    /// Serial number of the certificate [default: all]
    #[arg(long, value_name = "HEX")]
    serial: Option<String>,
    #[command(flatten)]
    target: IdArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

const LISTING: Listing<IssuedView> = Listing {
    heading: &["SERIAL", "STATUS", "ISSUED", "EXPIRES"],
    row: |certificate| {
        let IssuedView {
            serial_number,
            status,
            issued_date_time_utc: issued,
            not_after_utc: expires,
            ..
        } = certificate;
        vec![serial_number.clone(), label(status), issued.iso8601(), expires.iso8601()]
    },
    empty_hint: Some("The hub has issued no certificate to this device."),
};

pub(super) async fn run(command: &CertificateCommand) -> Result<(), CommandError> {
    match command {
        CertificateCommand::Request(args) => create_requests(args),
        CertificateCommand::List(ListArgs { json, target }) => {
            let rest = target.connection.rest()?;
            LISTING.print(&rest.registration(&target.id).await?.issued_certificates, *json)
        }
        CertificateCommand::Revoke(RevokeArgs {
            serial,
            target: IdArgs { id, connection },
            confirmation,
        }) => {
            let rest = connection.rest()?;
            confirmation.ask(devices::revoke(&rest, id, serial.as_deref())).await?;
            rest.revoke_certificates(id, serial.as_deref()).await?;
            eprintln!("revoked {} of {id}", serial.as_deref().unwrap_or("all certificates"));
            hint(
                "The device can register for a new certificate. To prevent that: ironhub device disable ID",
            );
            Ok(())
        }
        CertificateCommand::Authority(connection) => {
            println(connection.rest()?.device_authority().await?.trim_end())
        }
    }
}
