//! Tests of the start over real directories.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use highwater_base::disk::{BootDisk, DiskCompletion, DiskError, DiskOperation, FileId};
use highwater_base::{BatchHeader, ClusterId, CoreId, Now, Offset, TopicId};
use highwater_broker::boot::{metadata_spec, set_aside};
use highwater_broker::identity::NodeIdentity;
use highwater_broker::quarantine::Reason;
use highwater_meta::config::NodeConfig;
use highwater_meta::record::encode_batch;
use highwater_meta::{METADATA_TOPIC, METADATA_TOPIC_ID, MetadataRecord};
use highwater_port::VolumeGauge;
use highwater_reactor::{DiskProbe, Finding, OsBootDisk, WriteCache};
use highwater_store::{LedgerImage, LogId, MarksLedger, Quorum, Store, StoreConfig};

use crate::barrier;
use crate::boot::ShardFactory;
use crate::formatting::open_superblock;

/// A directory that goes with the test.
pub(crate) struct TestDirectory(PathBuf);

impl TestDirectory {
    pub fn new() -> TestDirectory {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("highwater-boot-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).expect("a temporary directory");
        TestDirectory(path)
    }

    pub fn disk(&self) -> OsBootDisk {
        OsBootDisk::new(&self.0, false)
    }

    fn factory(&self, cores: usize) -> ShardFactory {
        let text = |text: &str| text.to_string();
        let set = [(text("data_dir"), self.0.display().to_string())];
        let config = NodeConfig::load(None, [], &set).expect("valid");
        let identity = NodeIdentity {
            bucket: None,
            directory: None,
            client_state: Default::default(),
            store_totals: Default::default(),
            log_levels: Default::default(),
            has_mirrors: Default::default(),
            security: Default::default(),
            cluster_id: ClusterId([1; 16]),
            config: Arc::new(config),
            advertised: (text("localhost"), 9092),
            cores,
            volume: VolumeGauge::default(),
        };
        // Any temporary directory will do.
        let probe = DiskProbe {
            buffered: Some(Finding {
                directory: self.0.clone(),
                why: "of a test".to_string(),
            }),
            ..barrier::tests::probe(WriteCache::Unknown, None)
        };
        let mut disk = self.disk();
        let superblock = open_superblock(&mut disk, &self.0, 1).expect("formatted");
        ShardFactory::new(
            identity,
            &mut disk,
            &probe,
            &Default::default(),
            superblock,
            None,
        )
        .expect("readable")
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn ledgers_of_former_cores_are_gone_before_any_core_may_serve() {
    let directory = TestDirectory::new();
    let four = directory.factory(4);
    for core in 0..4 {
        four.make(CoreId(core)).expect("recovers");
    }
    let mut disk = directory.disk();
    disk.write_whole("checkpoint/core-3", b"old")
        .expect("written");
    let names = |path: &str| -> Vec<String> {
        let entries = directory.disk().list(path).unwrap_or_default();
        entries.into_iter().map(|entry| entry.name).collect()
    };
    assert!(names("marks").contains(&"core-3-0a".to_string()));
    let two = directory.factory(2);
    two.make(CoreId(0)).expect("recovers");
    assert!(names("marks").contains(&"core-3-0a".to_string()));
    two.make(CoreId(1)).expect("recovers");
    let left = names("marks");
    assert!(
        left.iter().all(|name| name < &"core-2".to_string()),
        "{left:?}"
    );
    assert_eq!(names("checkpoint"), Vec::<String>::new());
}

#[test]
fn a_node_that_has_served_does_not_start_empty_without_its_marks_and_topics() {
    let directory = TestDirectory::new();
    directory.factory(1).make(CoreId(0)).expect("recovers");
    for gone in ["marks", "topics"] {
        directory.disk().remove(gone).expect("removable");
    }
    let made = directory.factory(1).make(CoreId(0));
    let refused = made.err().expect("it has served");
    assert!(refused.contains("restore the directories"), "{refused}");
}

#[test]
fn an_interrupted_formatting_is_begun_anew() {
    let directory = TestDirectory::new();
    std::fs::write(directory.0.join(".direct-io-probe-77"), b"x").expect("written");
    let mut disk = directory.disk();
    disk.create_zeroed("superblock", 4 * 4096).expect("created");
    let formatted = open_superblock(&mut disk, &directory.0, 5).expect("formats");
    let opened = open_superblock(&mut disk, &directory.0, 5).expect("opens");
    assert_eq!(opened, formatted);
}

#[test]
fn data_without_a_superblock_is_not_formatted_over() {
    let directory = TestDirectory::new();
    let mut disk = directory.disk();
    disk.create_zeroed("superblock", 4 * 4096).expect("created");
    disk.write_whole("topics/orders/x", b"x").expect("written");
    let error = open_superblock(&mut disk, &directory.0, 5).expect_err("refused");
    for part in ["topics/", "superblock", "restore"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn a_directory_of_something_else_is_not_formatted() {
    let directory = TestDirectory::new();
    let mut disk = directory.disk();
    disk.write_whole("photos/x", b"x").expect("written");
    let error = open_superblock(&mut disk, &directory.0, 5).expect_err("refused");
    for part in ["photos", "empty or new directory"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

/// The former rule removed it once metadata looked whole.
#[test]
fn without_metadata_no_topic_counts_as_deleted() {
    let directory = TestDirectory::new();
    directory.factory(1).make(CoreId(0)).expect("recovers");
    let id = TopicId([2; 16]);
    let path = format!("topics/orders/{id}/0/x.log");
    directory.disk().write_whole(&path, b"x").expect("written");
    let without_files = directory.0.join("topics/orders/AAAAAAAAAAAAAAAAAAAAAA");
    std::fs::create_dir_all(without_files.join("1")).expect("created");
    directory.factory(1).make(CoreId(0)).expect("recovers");
    assert!(!without_files.exists());
    let entries = set_aside::entries(&directory.disk()).expect("listed");
    let [entry] = entries[..] else {
        panic!("one entry: {entries:?}");
    };
    assert_eq!((entry.reason, entry.topic_id), (Reason::Unknown, id));
    let kept = format!("{}/0/x.log", entry.topic_path("orders"));
    assert!(directory.0.join(kept).exists());
}

/// Appends a batch and does what the store wants of the disk until it is durable.
fn append_durably(store: &mut Store, disk: &mut OsBootDisk, log: LogId, batch: &[u8]) {
    let now = highwater_reactor::now();
    let header = BatchHeader::parse(batch).expect("a batch");
    store.append(log, now, &header, batch, None).expect("room");
    let (mut paths, mut events) = (BTreeMap::new(), Vec::new());
    let mut requests = Vec::new();
    // The ledger lags a little: later it has the mark.
    for later_ms in [0, 1000] {
        let now = Now {
            monotonic_ns: now.plus_ms(later_ms),
            ..now
        };
        store.tick(now, &mut requests, &mut events);
        store.end_turn(now, &mut requests);
        while !requests.is_empty() {
            for request in std::mem::take(&mut requests) {
                let done = perform(disk, &mut paths, request.operation);
                let token = request.token;
                if let Some(result) = done {
                    let completion = DiskCompletion { token, result };
                    store.complete(now, completion, &mut requests, &mut events);
                }
            }
            store.end_turn(now, &mut requests);
        }
    }
    let durable = Offset(1);
    assert!(store.committed_end(log) >= durable, "{events:?}");
}

fn perform(
    disk: &mut OsBootDisk,
    paths: &mut BTreeMap<FileId, String>,
    operation: DiskOperation,
) -> Option<Result<usize, DiskError>> {
    let done = match operation {
        DiskOperation::Attach { file, path, former } => {
            paths.insert(file, former.unwrap_or(path));
            return None;
        }
        DiskOperation::Create {
            file,
            size_bytes,
            first_block,
            first_len,
            ..
        } => {
            let path = &paths[&file];
            let filled = first_len.min(first_block.filled());
            let mut block = first_block.slice(0, filled).to_vec();
            block.resize(block.len().next_multiple_of(4096), 0);
            disk.create_zeroed(path, size_bytes)
                .and_then(|()| disk.write(path, 0, &block))
        }
        DiskOperation::Write {
            file,
            offset,
            buffer,
            start,
            len,
            ..
        } => {
            let filled = (buffer.filled() - start).min(len);
            let mut bytes = buffer.slice(start, filled).to_vec();
            bytes.resize(len, 0);
            return Some(disk.write(&paths[&file], offset, &bytes).map(|()| len));
        }
        DiskOperation::Rename { from, to } => disk.rename(&from, &to),
        DiskOperation::Detach { .. } => return None,
        other => {
            let is_harmless = matches!(other, DiskOperation::Zero { .. });
            assert!(is_harmless, "unexpected {other:?}");
            Ok(())
        }
    };
    Some(done.map(|()| 0))
}

/// The offsets of the metadata log that the ledger has, with the log's bytes gone.
#[test]
fn a_hole_in_the_metadata_log_refuses_the_start() {
    let directory = TestDirectory::new();
    directory.factory(1).make(CoreId(0)).expect("recovers");
    let mut disk = directory.disk();
    let marks = LedgerImage::read(&disk).expect("readable");
    let ledger = MarksLedger::create(&mut disk, CoreId(0), &marks, |_| true);
    let mut store = Store::new(
        StoreConfig::default(),
        ClusterId([1; 16]),
        ledger.expect("a ledger"),
    );
    let now = highwater_reactor::now();
    let recovered = store.recover(&mut disk, metadata_spec(Quorum::OfOne), &marks, now);
    let (log, _) = recovered.expect("recovers");
    let topic = MetadataRecord::Topic {
        topic_id: [1; 16],
        name: "orders".to_string(),
        partitions: 8,
        core_slot_base: 0,
        config: Vec::new(),
    };
    let batch = encode_batch(&[topic], 1);
    append_durably(&mut store, &mut disk, log, &batch);
    let files = format!("topics/{METADATA_TOPIC}/{METADATA_TOPIC_ID}/0");
    let intact = directory.factory(1).make(CoreId(0));
    assert!(intact.is_ok_and(|shard| shard.partition_count() == 8));
    disk.remove(&files).expect("removed");
    let error = directory.factory(1).make(CoreId(0)).err();
    let error = error.expect("a start without its metadata is refused");
    assert!(error.contains("corrupt at offsets"), "{error}");
    assert!(error.contains("backup"), "{error}");
}
