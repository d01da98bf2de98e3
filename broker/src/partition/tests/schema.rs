//! Compares the declarations of all stored formats with their documentation.

use std::path::Path;

use ironhub_api::records;
use ironhub_api::requests::inspection::StoredPositions;
use ironhub_api::wire::Schema;
use ironhub_domain::configuration::StoredConfiguration;
use ironhub_domain::job::Job;
use ironhub_domain::job::transfer::TransferJob;
use ironhub_domain::kafka::GroupRecord;
use ironhub_domain::partition::Command;
use ironhub_domain::provisioning::{DeviceAuthority, Enrollment, LinkedHub, Registration};

use crate::leader::query::Continuation;
use crate::node::describe_calls;

const HEADER: &str = "\
// The formats that nodes store and replicate. A test generates this file from the declarations in broker/api.
//
// The encoding is that of protocol buffers, with the fields in the listed order. Numbers that are 0 and empty texts are
// omitted unless the field is optional. A message has at most one of its `oneof` fields. Times are Unix times in
// milliseconds.
//
// In the log, a command is one byte with the number of its variant, followed by the content of the variant. The variants
// of JobCommand take the place of `Job`. A `Blob` that deletes data has the number 97, and a `PutDocument` with the list of
// nodes or the layout 98, because a full disk accepts these. Batches of events (1) and bundles (3) are described in
// broker/src/partition/commands.rs. Bodies of documents, tokens and calls between nodes are a message with the listed type in field 1.

";

fn build_schema() -> Schema {
    let mut schema = Schema::default();
    schema.add_root::<Command>("command");
    schema.add_root::<ironhub_api::commands::SplitStep>("command of a split");
    schema.add_root::<ironhub_domain::partition::PartitionLayout>("body of the layout document");
    records::describe(&mut schema);
    schema.add_root::<Job>("body of a job document");
    schema.add_root::<TransferJob>("body of an import or export document");
    schema.add_root::<StoredConfiguration>("body of a configuration document");
    schema.add_root::<Enrollment>("body of an enrollment or enrollment group document");
    schema.add_root::<Registration>("body of a registration document");
    schema.add_root::<LinkedHub>("body of a linked hub document");
    schema.add_root::<DeviceAuthority>("body of the device authority document");
    schema.add_root::<StoredPositions>("body of a positions document");
    schema.add_root::<GroupRecord>("body of a Kafka group document");
    schema.add_root::<ironhub_api::commands::TopicCommand>("command of free topics");
    schema.add_root::<ironhub_domain::topics::Account>("body of an account document");
    schema
        .add_root::<ironhub_domain::topics::RuleList>("body of the document with the topic rules");
    schema.add_root::<Continuation>("continuation token");
    schema.add_root::<crate::node::backup::format::BackupEntry>("entry of a backup");
    describe_calls(&mut schema);
    schema
}

#[test]
fn the_stored_formats_are_those_in_the_documentation() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/partition/tests/stored-formats.txt");
    let declared = format!("{HEADER}{}", build_schema());
    if std::env::var_os("UPDATE_SCHEMA").is_some() {
        std::fs::write(&path, &declared).unwrap();
    }
    let documented = std::fs::read_to_string(&path).unwrap();
    let difference = documented.lines().zip(declared.lines()).find(|(old, new)| old != new);
    assert!(
        documented == declared,
        "stored-formats.txt differs from the declarations, first in {difference:?}. Fields and variants may be added, \
         but not changed. To regenerate the file, run `UPDATE_SCHEMA=1 cargo test --release -p ironhub --lib stored_formats`"
    );
}
