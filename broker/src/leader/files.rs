//! The records of files, for the nodes that store their copies.

use futures_util::future::join_all;
use ironhub_api::requests::reads::{FileRecords, FileShards, ListFileShards};
use ironhub_domain::HubError;
use ironhub_domain::blob::FileId;
use ironhub_domain::ids::PartitionId;

use super::{Leader, run_blocking};
use crate::partition::records;

impl Leader {
    pub(super) async fn find_file_shards(&self) -> FileShards {
        let lists = join_all(
            self.blob_partitions().map(|partition| self.call(ListFileShards { partition })),
        )
        .await;
        let mut all = FileShards::default();
        for (partition, list) in self.blob_partitions().zip(lists) {
            match list {
                Ok(shards) => all.used.extend(shards.into_iter().map(|shard| (partition, shard))),
                Err(_) => all.unknown.push(partition),
            }
        }
        all
    }

    pub(super) async fn list_file_shards(
        &self,
        partition: PartitionId,
    ) -> Result<Vec<u8>, HubError> {
        let context = self.state.context_at(partition)?;
        // Most partitions have no container, and a lookup is cheaper than a scan.
        if context.read(records::lease_clock)?.is_none() {
            return Ok(Vec::new());
        }
        // The list of a shard that cannot be read returns the error.
        let is_used = move |shard: &u8| {
            records::has_files(context.store(), partition, *shard).unwrap_or(true)
        };
        run_blocking(|| (0..=u8::MAX).filter(is_used).collect()).await
    }

    pub(super) async fn list_files(
        &self,
        partition: PartitionId,
        shard: u8,
    ) -> Result<Vec<(FileId, u64)>, HubError> {
        let context = self.state.context_at(partition)?;
        run_blocking(move || context.read(|store, id| records::file_lengths(store, id, shard)))
            .await?
    }

    pub(super) async fn read_files(
        &self,
        partition: PartitionId,
        ids: Vec<FileId>,
    ) -> Result<FileRecords, HubError> {
        let context = self.state.context_at(partition)?;
        run_blocking(move || {
            let mut found = FileRecords {
                lease_clock: context.read(records::lease_clock)?,
                records: Vec::new(),
            };
            for id in ids {
                let record =
                    context.read(|store, partition| records::file(store, partition, id))?;
                found.records.extend(record.map(|record| (id, record)));
            }
            Ok(found)
        })
        .await?
    }
}
