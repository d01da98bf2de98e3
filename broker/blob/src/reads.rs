//! The reads of containers and blobs. Each one runs on the leader of a partition, so that a list or a sum costs one round trip.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::message;
use ironhub_api::wire::{self, Malformed, Member};
use ironhub_domain::blob::lease::Lease;
use ironhub_domain::blob::{Blob, Container, ContainerId, Content, StagedBlock, Staging};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;
use tokio::sync::Semaphore;

use crate::containers::LEASE_BLOB;
use crate::containers::listing::{Page, PageRequest};
use crate::error::BlobError;
use crate::state::{PartitionRecords, ReplicatedState};

/// A blob with more segments needs a [`ReadLongContent`].
const SHORT_SEGMENTS_MAX: u32 = 256;
/// Most names in a list of expired or abandoned content. The next read finds the rest.
const NAMES_MAX: usize = 10_000;
/// Limits the threads and the memory of long reads, for all requesting nodes together.
static LONG_READS: Semaphore = Semaphore::const_new(16);

/// A read of one partition.
pub(crate) trait Read: Member + Send + 'static {
    const KIND: u32;
    /// It needs a thread for blocking work.
    const IS_LONG: bool;
    type Reply: Member + Send + 'static;

    fn run(self, records: &dyn PartitionRecords) -> Result<Self::Reply, BlobError>;
}

/// Each row has a number, a struct, its reply, whether it is long, and the code that answers it.
macro_rules! reads {
    ($records:ident: $($(#[$doc:meta])* $kind:literal $name:ident { $($number:literal $field:ident: $type:ty),* }
        -> $reply:ty, long: $is_long:literal = $run:expr;)*
    ) => {
        $($(#[$doc])*
        pub(crate) struct $name {
            $(pub(crate) $field: $type,)*
        }

        message!($name { $($number $field),* });

        impl Read for $name {
            const KIND: u32 = $kind;
            const IS_LONG: bool = $is_long;
            type Reply = $reply;

            fn run(self, $records: &dyn PartitionRecords) -> Result<$reply, BlobError> {
                let Self { $($field),* } = self;
                $run
            }
        })*

        /// Answers a read that some node has passed to [`ReplicatedState::send_read`].
        pub async fn answer(records: Arc<dyn PartitionRecords>, read: Bytes) -> Result<Bytes, BlobError> {
            match wire::decode::<(u32, Bytes)>(read).map_err(malformed)? {
                $(($kind, read) => run::<$name>(records, read).await,)*
                (kind, _) => Err(io::Error::other(format!("unknown read {kind}, sent by a newer node")).into()),
            }
        }
    };
}

reads! { records:
    1 FindContainer { 1 name: String } -> Option<Container>, long: false = records.container(&name);
    /// The containers of a partition, with their leases.
    2 ListContainers {} -> Vec<(Option<Lease>, Container)>, long: false = {
        let with_lease = |container: Container| Ok((records.blob(&container.id, LEASE_BLOB)?.and_then(|blob| blob.lease), container));
        records.containers()?.into_iter().map(with_lease).collect()
    };
    3 ListDeletedContainers {} -> Vec<ContainerId>, long: false = records.deleted_containers();
    4 FindBlob { 1 container: ContainerId, 2 name: String } -> Option<Blob>, long: false = records.blob(&container, &name);
    /// A blob, with its content unless that is a long list.
    5 ReadContent { 1 container: ContainerId, 2 name: String } -> Option<(Blob, Option<Content>)>, long: false = {
        match records.blob(&container, &name)? {
            Some(blob) if blob.segments > SHORT_SEGMENTS_MAX => Ok(Some((blob, None))),
            _ => Ok(records.content(&container, &name)?.map(|(blob, content)| (blob, Some(content)))),
        }
    };
    6 ReadLongContent { 1 container: ContainerId, 2 name: String } -> Option<(Blob, Content)>, long: true =
        records.content(&container, &name);
    7 FindBlock { 1 container: ContainerId, 2 name: String, 3 id: Bytes } -> Option<StagedBlock>, long: false =
        records.block(&container, &name, &id);
    8 ListBlocks { 1 container: ContainerId, 2 name: String } -> Vec<StagedBlock>, long: true = records.blocks(&container, &name);
    9 FindStaging { 1 container: ContainerId, 2 name: String } -> Option<Staging>, long: false = {
        let mut found = None;
        records.visit_stagings(&container, &name, &mut |first, staging| {
            found = (first == name).then_some(staging);
            ControlFlow::Break(())
        })?;
        Ok(found)
    };
    10 ListBlobs { 1 container: ContainerId, 2 request: PageRequest } -> Page, long: true = request.read(records, &container);
    /// The names with this prefix that have uncommitted blocks, if these expire at `expired` or earlier.
    11 ListStagings { 1 container: ContainerId, 2 prefix: String, 3 expired: UnixMs } -> Vec<(String, Staging)>, long: true = {
        let mut found = Vec::new();
        records.visit_stagings(&container, &prefix, &mut |name, staging| {
            continue_if(name.starts_with(&prefix) && found.len() < NAMES_MAX)?;
            found.extend((staging.expires <= expired).then(|| (name.to_owned(), staging)));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    };
    /// The names and ETags of blobs that were written before a time.
    12 ListOldBlobs { 1 container: ContainerId, 2 before: UnixMs } -> Vec<(String, String)>, long: true = {
        let mut found = Vec::new();
        records.visit_blobs(&container, "", &mut |name, blob| {
            found.extend((blob.modified < before).then(|| (name.to_owned(), blob.etag)));
            continue_if(found.len() < NAMES_MAX)
        })?;
        Ok(found)
    };
    /// The bytes, and the number, of the blobs and uncommitted blocks with this prefix.
    13 SumUsage { 1 container: ContainerId, 2 prefix: String } -> (u64, u64), long: true = {
        let mut sum = (0, 0);
        let mut add = |name: &str, bytes: u64, files: u32| {
            continue_if(name.starts_with(&prefix))?;
            sum = (sum.0 + bytes, sum.1 + u64::from(files));
            ControlFlow::Continue(())
        };
        // Blocks first: if they are committed in the meantime, they count twice instead of not at all.
        records.visit_stagings(&container, &prefix, &mut |name, staging| add(name, staging.bytes, staging.blocks))?;
        records.visit_blobs(&container, &prefix, &mut |name, blob| add(name, blob.bytes, 1))?;
        Ok(sum)
    };
}

fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

async fn run<R: Read>(records: Arc<dyn PartitionRecords>, read: Bytes) -> Result<Bytes, BlobError> {
    let read: R = wire::decode(read).map_err(malformed)?;
    let run = move || Ok(wire::encode(&read.run(&*records)?).into());
    if !R::IS_LONG {
        return run();
    }
    let permit = LONG_READS.acquire().await;
    crate::blocking(move || {
        let _permit = permit;
        run()
    })
    .await
}

fn malformed(error: Malformed) -> BlobError {
    io::Error::other(error.to_string()).into()
}

impl dyn ReplicatedState {
    /// Runs a read on the leader of a partition.
    pub(crate) async fn read<R: Read>(
        &self,
        partition: PartitionId,
        read: R,
    ) -> Result<R::Reply, BlobError> {
        let encoded = wire::encode(&(R::KIND, Bytes::from(wire::encode(&read))));
        let reply = self.send_read(partition, encoded.into()).await?;
        let decode = move || wire::decode(reply).map_err(malformed);
        if R::IS_LONG { crate::blocking(decode).await } else { decode() }
    }
}
