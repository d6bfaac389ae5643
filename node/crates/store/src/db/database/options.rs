//! How RocksDB is set up, and why.

use convoy_state::machine::Table;
use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options};

use super::{Family, Sizes};

/// Write-ahead logs that a start after a crash has to read.
const WAL_BYTES: u64 = 128 << 20;
/// Table files of bodies, which hold little more than where the bytes are, before they are made one.
const BODY_TABLES: i32 = 12;
/// The longest table files of families that [grow](first_level_bytes).
const TABLE_BYTES: u64 = 16 << 20;
/// Seconds before one of them is written again only because nothing lies below it. Most are gone by then.
const AT_THE_BOTTOM_S: u32 = 3600;

pub(super) fn database_options(sizes: &Sizes) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_max_background_jobs(4);
    options.set_bytes_per_sync(1 << 20);
    // Of a long write to the log, the disk has begun with all but the last megabyte when it is synced.
    options.set_wal_bytes_per_sync(512 << 10);
    options.set_max_total_wal_size(WAL_BYTES);
    // RocksDB's own log: at most 32 MiB, and its statistics once an hour.
    options.set_keep_log_file_num(8);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(3600);
    options.set_paranoid_checks(true);
    options.set_max_open_files(sizes.max_open_files);
    // Each of the 64 shards of the table cache rounds its capacity up, which a small limit cannot afford.
    if (0..4096).contains(&sizes.max_open_files) {
        options.set_table_cache_num_shard_bits(0);
    }
    // RocksDB then notices a closed WAL file that is missing or short; `integrity` checks the open one.
    options.set_track_and_verify_wals_in_manifest(true);
    // What was recovered after a crash must be a prefix of what was written: a later row is
    // never kept without an earlier one.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options
}

pub(super) fn family_options(family: Family, sizes: &Sizes, cache: &Cache) -> Options {
    let mut options = match family {
        Family::Body | Family::Log => appended(),
        Family::Meta | Family::Table(_) => Options::default(),
    };
    if let Some(bytes) = first_level_bytes(family) {
        options = compacted_in_place(&options, bytes);
    }
    options.set_compression_type(DBCompressionType::Lz4);
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    match family {
        Family::Body => {
            options.set_compression_type(DBCompressionType::None);
            options.set_write_buffer_size(sizes.body_buffer_bytes);
            options.set_max_write_buffer_number(4);
            options.set_enable_blob_files(true);
            options.set_min_blob_size(1 << 10);
            options.set_blob_file_size(256 << 20);
            options.set_blob_compression_type(DBCompressionType::None);
            // While garbage is collected (`super::garbage`): from the older half of the files, and at once
            // when half of that is garbage.
            options.set_blob_gc_age_cutoff(0.5);
            options.set_blob_gc_force_threshold(0.5);
            options.set_blob_compaction_readahead_size(1 << 20);
            // Blob files vanish only through compaction, so one must come from time to time.
            options.set_periodic_compaction_seconds(6 * 3600);
            options.set_level_zero_file_num_compaction_trigger(BODY_TABLES);
        }
        Family::Log => options.set_write_buffer_size(sizes.log_buffer_bytes),
        Family::Table(Table::Message | Table::Recipient | Table::Token) => {
            // Most look-ups of tokens find nothing, and finished recipients are asked for again.
            blocks.set_bloom_filter(10.0, false);
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(0.02);
            options.set_write_buffer_size(32 << 20);
        }
        Family::Table(Table::Due) => options.set_write_buffer_size(32 << 20),
        Family::Meta | Family::Table(Table::State | Table::Outbox) => {
            options.set_write_buffer_size(16 << 20);
        }
    }
    options.set_block_based_table_factory(&blocks);
    options
}

/// For families with rows for each message, which stay for minutes or days: the level that their new table
/// files are merged with. A merge costs by the row, and each of these has room for 50,000 to 100,000.
const fn first_level_bytes(family: Family) -> Option<u64> {
    match family {
        Family::Body | Family::Table(Table::Message | Table::Token) => Some(2 << 20),
        Family::Table(Table::Recipient | Table::Due) => Some(512 << 10),
        Family::Meta | Family::Log | Family::Table(Table::State | Table::Outbox) => None,
    }
}

/// Every group adds rows behind its last ones, so each new file spans nearly all keys. By default all rows
/// would be written again for every few of these files, until they are 256 MiB: that is millions of them. So
/// new files are merged with a small level only, and cut there by group. The pieces then overlap nothing, and
/// move down without being read.
fn compacted_in_place(options: &Options, first_level_bytes: u64) -> Options {
    // Group, epoch and, of tokens, the kind of row.
    let cut = "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=7}";
    let text = format!("{cut};bottommost_file_compaction_delay={AT_THE_BOTTOM_S}");
    let mut options =
        options.clone().get_options_from_string(text).expect("RocksDB has these options");
    options.set_max_bytes_for_level_base(first_level_bytes);
    options.set_target_file_size_base(TABLE_BYTES);
    options
}

/// For rows that each group adds behind its last one: the buffer remembers where that was, instead of
/// searching for it. Keys begin with the four bytes of the group.
fn appended() -> Options {
    let hint = "memtable_insert_with_hint_prefix_extractor=fixed:4";
    Options::default().get_options_from_string(hint).expect("RocksDB has this option")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use convoy_base::id::GroupId;
    use rocksdb::WaitForCompactOptions;

    use super::*;
    use crate::db::database::Database;
    use crate::db::keys;

    #[test]
    fn a_backlog_is_not_written_again_while_it_grows() {
        const BUFFERS: u64 = 48;
        const ROWS: u64 = 1000;
        let (dir, family) = (tempfile::tempdir().unwrap(), Family::Table(Table::Message));
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let mut seen = HashMap::new();
        for buffer in 0..BUFFERS {
            let mut batch = database.batch();
            for index in buffer * ROWS..(buffer + 1) * ROWS {
                let state = keys::state(GroupId(u32::try_from(index % 4).unwrap()), 0);
                let key = [state.as_slice(), &index.to_be_bytes()].concat();
                batch.put(family, &key, &rand::random::<[u8; 1024]>());
            }
            database.write(batch, false).unwrap();
            database.db.flush_cf(database.family(family)).unwrap();
            database.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            let files = database.db.live_files().unwrap();
            seen.extend(files.into_iter().map(|file| (file.name, file.num_entries)));
        }
        // With RocksDB's defaults it is more than seven times.
        let times = seen.values().sum::<u64>() as f64 / (BUFFERS * ROWS) as f64;
        assert!(times < 3.5, "rows were written {times} times");
    }
}
