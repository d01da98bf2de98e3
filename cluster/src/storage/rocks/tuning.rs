//! RocksDB options: memory and disk limits, and write stalls turned off.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, LogLevel, Options,
};

use super::RocksOptions;

/// Size at which RocksDB's own diagnostic log begins a new file, and how many it keeps.
const INFO_LOG_BYTES_MAX: usize = 4 << 20;
const INFO_LOG_FILES_MAX: usize = 4;
const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// So high that RocksDB never stalls writes; see [`super::backpressure`].
const MEMTABLES_MAX: i32 = 1 << 10;
const L0_FILES_MAX: i32 = 1 << 20;
const FILE_BYTES: u64 = 32 << 20;

pub(super) fn database_options(options: &RocksOptions) -> Options {
    // Flushes and compactions wait for the disk after each 256 KB, so that syncs of the log wait for less data. The second
    // option has no setter.
    let mut database = Options::default()
        .get_options_from_string("bytes_per_sync=262144;strict_bytes_per_sync=true")
        .expect("RocksDB knows these options");
    database.create_if_missing(true);
    // Each start writes a new manifest. The default of 4 MiB would take the last space of a nearly full disk.
    database.set_manifest_preallocation_size(64 << 10);
    database.create_missing_column_families(true);
    database.set_atomic_flush(true);
    // A single writer continues its search at the previous key, which is fast for the sorted rows of a checkpoint.
    database.set_allow_concurrent_memtable_write(false);
    database.set_db_write_buffer_size(options.memtable_bytes);
    database.set_max_open_files(options.open_files_max);
    database.set_max_background_jobs(options.background_jobs);
    database.set_log_level(LogLevel::Warn);
    database.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    database.set_keep_log_file_num(INFO_LOG_FILES_MAX);
    database.set_max_manifest_file_size(MANIFEST_BYTES_MAX);
    database.set_stats_dump_period_sec(0);
    database.set_stats_persist_period_sec(0);
    database
}

pub(super) fn records_options(options: &RocksOptions, cache: &Cache) -> Options {
    let mut table = table_options(cache, 8 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_whole_key_filtering(true);
    table.set_optimize_filters_for_memory(true);
    // Partitioned filters, because the cache is too small for the whole filter of a large file. Each lookup would read
    // it again.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(4 << 10);
    table.set_pin_top_level_index_and_filter(true);
    family_options(options, &table)
}

/// The index of the segment files is searched by range, so it needs no filter.
pub(super) fn index_options(options: &RocksOptions, cache: &Cache) -> Options {
    let mut table = table_options(cache, 4 << 10);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    family_options(options, &table)
}

fn table_options(cache: &Cache, block_bytes: usize) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(block_bytes);
    // Indexes and filters count against the cache, so that memory does not grow with the data.
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(6);
    table
}

fn family_options(options: &RocksOptions, table: &BlockBasedOptions) -> Options {
    let mut family = Options::default();
    family.set_block_based_table_factory(table);
    family.set_write_buffer_size(options.memtable_bytes / 2);
    family.set_max_write_buffer_number(MEMTABLES_MAX);
    family.set_level_zero_slowdown_writes_trigger(L0_FILES_MAX);
    family.set_level_zero_stop_writes_trigger(L0_FILES_MAX);
    family.set_soft_pending_compaction_bytes_limit(0);
    family.set_hard_pending_compaction_bytes_limit(0);
    family.set_target_file_size_base(FILE_BYTES);
    family.set_compression_type(DBCompressionType::Lz4);
    family.set_level_compaction_dynamic_level_bytes(true);
    family
}

/// Options of the unused column family `default`, which RocksDB requires. Its memtable size is part of the free space
/// that RocksDB waits for after a full disk.
pub(super) fn unused_options(options: &RocksOptions) -> Options {
    let mut family = Options::default();
    family.set_write_buffer_size(options.memtable_bytes / 2);
    family
}
