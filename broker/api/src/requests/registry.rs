//! Requests of services about the identity registry (service-protocols.md 2.3 to 2.5).

use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::query::{SortedPage, SortedRows};
use ironhub_domain::registry::scope::parent;
use ironhub_domain::registry::{
    DeviceRequest, IfMatch, ImportItem, ItemFault, ModuleRequest, PutMode, RegenerateRequest,
    RotatedKeys,
};

use crate::Place;
use crate::views::{DeviceView, ModuleView, QueryPage, RegistryCounts};

request! {
    /// Reads a device.
    1 GetDevice { 1 device: DeviceId } -> DeviceView, Read at |request| Place::Device(&request.device);

    /// Creates or updates a device. Keys that the request omits do not change, or are generated if the device has none.
    2 PutDevice { 1 mode: PutMode, 2 request: DeviceRequest } -> DeviceView,
    Change at |request| place_of_put(&request.request);

    /// Deletes a device with its modules, and closes its sessions.
    3 DeleteDevice { 1 device: DeviceId, 2 if_match: Option<IfMatch> } -> (),
    Change at |request| Place::Device(&request.device);

    /// Returns the first devices in the order of their ids.
    4 ListDevices {
        /// At most [`DEVICE_LIST_MAX`](ironhub_domain::limits::DEVICE_LIST_MAX).
        1 top: usize,
        /// Only devices with a greater id.
        2 after: Option<DeviceId>,
    } -> Vec<DeviceView>, Read at |_| Place::Hub;

    /// Reads a module.
    5 GetModule { 1 device: DeviceId, 2 module: ModuleId } -> ModuleView,
    Read at |request| Place::Device(&request.device);

    /// Returns the modules of a device, in the order of their ids.
    6 ListModules { 1 device: DeviceId } -> Vec<ModuleView>, Read at |request| Place::Device(&request.device);

    /// Creates or updates a module.
    7 PutModule { 1 mode: PutMode, 2 request: ModuleRequest } -> ModuleView,
    Change at |request| Place::Device(&request.request.device);

    /// Deletes a module and closes its session.
    8 DeleteModule { 1 device: DeviceId, 2 module: ModuleId, 3 if_match: Option<IfMatch> } -> (),
    Change at |request| Place::Device(&request.device);

    /// Executes operations on many identities and returns the errors, in the order of the items. All items without an
    /// error are durable.
    9 ChangeRegistry {
        /// At most [`BULK_ITEMS_MAX`](ironhub_domain::limits::BULK_ITEMS_MAX). Invalid items are errors of the result.
        1 items: Vec<Result<ImportItem, ItemFault>>,
    } -> Vec<ItemFault>, Change at |_| Place::Here;

    /// Generates new keys for many identities. Returns the new keys, and the errors in the order of the request.
    10 RegenerateKeys { 1 request: RegenerateRequest } -> (Vec<RotatedKeys>, Vec<ItemFault>),
    Change at |_| Place::Here;

    /// Returns one page of a query result.
    11 RunQuery {
        /// The shared access policy of the caller, which has its own share of the time for queries.
        1 policy: String,
        /// The query.
        2 text: String,
        /// At least 1.
        3 rows_max: usize,
        /// The token of the previous page.
        4 continuation: Option<String>,
    } -> QueryPage, Read at |_| Place::Hub;

    /// Like [`RunQuery`], but sorts the rows. Since version 0.2.
    14 RunSortedQuery { 1 policy: String, 2 text: String, 3 page: SortedPage } -> SortedRows, Read at |_| Place::Hub;

    /// Counts the devices of the hub.
    12 CountRegistry {} -> RegistryCounts, Read at |_| Place::Hub;
}

/// Gateways get their parents one after the other on the leader of the system partition, so that no cycle can form.
pub(super) fn place_of_put(request: &DeviceRequest) -> Place<'_> {
    if request.iot_edge && parent(request).is_some() { Place::Hub } else { Place::Here }
}
