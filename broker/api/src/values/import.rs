//! Operations on many identities.

use ironhub_domain::registry::import::{MergeCounts, MergeOptions};
use ironhub_domain::registry::{
    ImportItem, ImportMode, ItemFault, RegenerateRequest, RegistryOperation, RotatedKeys,
    TwinImport,
};

use crate::wire::Inline;

names!(ImportMode {
    1 Create, 2 Update, 3 UpdateIfMatch, 4 CreateOrUpdate, 5 CreateOrUpdateIfMatch, 6 Delete,
    7 DeleteIfMatch, 8 UpdateTwin, 9 UpdateTwinIfMatch
});
// It is inlined, and the command has its own field in the place of number 5.
message!(TwinImport { 1 update as Inline, 3 precondition, 4 reported, 6 desired_version });
message!(MergeOptions { 1 replace, 2 dry_run });
message!(MergeCounts { 1 created, 2 updated, 3 deleted, 4 skipped });
choice!(RegistryOperation {
    1 PutDevice { 1 mode, 2 request, 3 twin },
    2 PutModule { 1 mode, 2 request, 3 twin },
    3 DeleteDevice { 1 id, 2 precondition },
    4 DeleteModule { 1 device, 2 module, 3 precondition },
    5 UpdateTwin { 1 identity, 2 twin }
});
message!(ImportItem { 1 mode, 2 operation });
message!(ItemFault { 1 device, 2 module, 3 mode, 4 error });
message!(RegenerateRequest { 1 policy_key, 2 identities });
message!(RotatedKeys { 1 identity, 2 keys });
