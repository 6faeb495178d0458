//! The settings of a tuned RocksDB.

use rocksdb::{BlockBasedOptions, Options};

/// The usual advice for a new project, recycled logs, and blob files for large values.
pub fn tune(options: &mut Options, blocks: &mut BlockBasedOptions, has_large_values: bool) {
    blocks.set_bloom_filter(10.0, false);
    blocks.set_block_size(16 << 10);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_max_background_jobs(6);
    options.set_bytes_per_sync(1 << 20);
    options.set_recycle_log_file_num(4);
    options.set_enable_blob_files(has_large_values);
    options.set_enable_blob_gc(has_large_values);
    options.set_min_blob_size(4096);
}
