//! `ironhub device list`.

use clap::Args;
use ironhub_api::replies::identities::Device;
use ironhub_domain::limits::DEVICE_LIST_MAX;

use super::change::gateway;
use super::search::SearchArgs;
use super::{is_edge, parent};
use crate::CommandError;
use crate::connection::ConnectionArgs;
use crate::identity::moment;
use crate::output::label;
use crate::resource::Listing;

pub(super) const EXAMPLES: &str = "\
Print a table or JSON. In a pipe, columns are separated by tabs and there is no heading:
  ironhub device list
  ironhub device list --limit 10 --json
  ironhub device list | cut -f1

List the IoT Edge gateways, and the children of one:
  ironhub device list --edge
  ironhub device list --parent gw1

List the devices that cannot log in, and those that have sent nothing for a day:
  ironhub device list --refused
  ironhub device list --silent 1d --sort lastActivityTime

Export some columns:
  ironhub device list --where \"tags.site = 'oslo'\" --columns tags.floor,properties.reported.firmware --csv > oslo.csv

`ironhub query` runs any query.";

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Maximum number of devices [default: all]
    #[arg(long, alias = "top", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only IoT Edge devices
    #[arg(long, conflicts_with = "SearchArgs")]
    pub edge: bool,
    /// Only the children of this IoT Edge device
    #[arg(long, value_name = "ID", conflicts_with = "SearchArgs")]
    pub parent: Option<String>,
    #[command(flatten)]
    pub search: Option<SearchArgs>,
    /// Print a JSON array, with all keys unless it is a search
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<Device> = Listing {
    heading: &["ID", "STATUS", "CONNECTION", "LAST ACTIVITY", "IOT EDGE", "PARENT"],
    row,
    empty_hint: Some("No devices. Create one: ironhub device create dev1"),
};

pub(super) async fn list(args: &ListArgs) -> Result<(), CommandError> {
    if let Some(search) = &args.search {
        return search.run(args).await;
    }
    let rest = args.connection.rest()?;
    let scope = match &args.parent {
        Some(id) => Some(gateway(&rest, id).await?.details.device_scope),
        None => None,
    };
    let is_filtered = args.edge || scope.is_some();
    let mut output = LISTING.pages(args.json);
    let mut left = args.limit.map_or(usize::MAX, |limit| limit as usize);
    let mut after: Option<String> = None;
    while left > 0 {
        let top = if is_filtered { DEVICE_LIST_MAX } else { left.min(DEVICE_LIST_MAX) };
        let mut page = rest.devices(top, after.as_deref()).await?;
        // A short page is not always the last one, because the hub omits devices that are deleted meanwhile.
        let Some(last) = page.last().map(|device| device.device_id.clone()) else { break };
        if after.as_ref() >= Some(&page[0].device_id) {
            if page.len() < top {
                break;
            }
            return Err(CommandError::Refused(format!(
                "the list is incomplete, because this version of the hub lists only {DEVICE_LIST_MAX} devices. Upgrade \
                 it, or run: ironhub query \"SELECT * FROM devices\""
            )));
        }
        after = Some(last);
        page.retain(|device| !args.edge || device.details.capabilities.iot_edge);
        page.retain(|device| {
            scope
                .as_ref()
                .is_none_or(|scope| device.details.parent_scopes.first() == scope.as_ref())
        });
        page.truncate(left);
        left -= page.len();
        output.add(&page)?;
    }
    output.finish()
}

/// Empty cells at the end are omitted.
fn row(device: &Device) -> Vec<String> {
    let mut row = vec![
        device.device_id.clone(),
        label(device.details.status),
        label(device.connection_state),
        moment(&device.last_activity_time),
        is_edge(&device.details).to_owned(),
        parent(&device.details),
    ];
    while row.pop_if(|last| last.is_empty()).is_some() {}
    row
}
