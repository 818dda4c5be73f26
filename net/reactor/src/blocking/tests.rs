//! The order in which the helper threads run their calls.

use super::*;

#[test]
fn a_filesystem_without_the_flag_replaces_nothing_either() {
    let name = format!("highwater-move-{}", std::process::id());
    let root = std::env::temp_dir().join(name);
    fs::create_dir_all(root.join("directory")).expect("directories");
    let (old, new) = (root.join("old"), root.join("new"));
    for (from, to) in [(&old, &new), (&new, &old)] {
        fs::write(from, "old").expect("a file");
        move_by_link(from, to).expect("the name is free");
        assert!(!from.exists() && to.exists());
        fs::write(from, "other").expect("a file");
        for taken in [to, &root.join("directory")] {
            let error = move_by_link(from, taken).expect_err("the name is taken");
            assert_eq!(error.raw_os_error(), Some(libc::EEXIST));
        }
        assert_eq!(fs::read(to).expect("it is there"), b"old");
        fs::remove_file(from).expect("it is there");
    }
    let moved = root.join("moved");
    move_by_link(&root.join("directory"), &moved).expect("the name is free");
    let error = move_by_link(&moved, &old).expect_err("the name is taken");
    assert_eq!(error.raw_os_error(), Some(libc::EEXIST));
    fs::remove_dir_all(&root).expect("it is there");
}

/// Helpers on a directory of their own, and the tokens of the jobs that have succeeded.
struct Bench {
    root: PathBuf,
    handle: BlockingHandle,
    done: Vec<u64>,
}

impl Bench {
    fn new(name: &str) -> Bench {
        let root = std::env::temp_dir().join(format!("highwater-{name}-{}", std::process::id()));
        let config = ReactorConfig {
            data_dir: root.clone(),
            ..ReactorConfig::default()
        };
        let handle = BlockingHandle {
            helpers: start(&config).unwrap(),
            doorbell: Arc::new(Doorbell::new().unwrap()),
        };
        let done = Vec::new();
        Bench { root, handle, done }
    }

    fn write(&self, token: u64, name: &str) {
        let (path, bytes) = (self.root.join(name), vec![1]);
        self.handle
            .submit(DiskToken(token), Task::WriteWhole { path, bytes });
    }

    fn wait_for(&mut self, count: usize) -> &[u64] {
        let deadline_ns = crate::now().plus_ms(30_000);
        while self.done.len() < count && !crate::now().reached(deadline_ns) {
            std::thread::sleep(std::time::Duration::from_millis(1));
            let mut more = Vec::new();
            self.handle.doorbell.take_completions(&mut more);
            self.done.extend(
                more.iter()
                    .filter(|it| it.result.is_ok())
                    .map(|it| it.token.0),
            );
        }
        &self.done
    }
}

#[test]
fn a_vote_is_written_while_index_files_wait() {
    let mut bench = Bench::new("vote");
    let shared = Arc::clone(&bench.handle.helpers.shared);
    let removal_of_a_topic = shared.tree.write();
    for (token, name) in (0..).zip(["topics/a/0/0.index", "vote", "spare/vote"]) {
        bench.write(token, name);
    }
    assert_eq!(bench.wait_for(2), [1, 2]);
    drop(removal_of_a_topic);
    assert_eq!(bench.wait_for(3), [1, 2, 0]);
    fs::remove_dir_all(&bench.root).unwrap();
}

#[test]
fn a_slow_index_file_holds_up_neither_the_metadata_log_nor_all_other_logs() {
    let mut bench = Bench::new("lanes");
    // Opening a pipe for writing waits for a reader.
    let pipe = bench.root.join("topics/a/0/0.index.new");
    fs::create_dir_all(pipe.parent().unwrap()).unwrap();
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.unwrap().success());
    bench.write(0, "topics/a/0/0.index");

    let create = Task::Create {
        path: bench.root.join("topics/metadata/0/0.log"),
        size_bytes: BLOCK_BYTES as u64,
        first: SharedSlice::from(vec![1]),
        is_essential: true,
    };
    bench.handle.submit(DiskToken(1), create);
    assert_eq!(bench.wait_for(1), [1]);

    (1..=64).for_each(|partition| bench.write(2, &format!("topics/a/{partition}/0.index")));
    assert!(bench.wait_for(33).len() >= 33);
    drop(File::open(&pipe));
    // Other files may still be written into it.
    let _ = fs::remove_dir_all(&bench.root);
}
