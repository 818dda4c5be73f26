//! `highwater dev`: a node for trying things out, in a directory that goes when it ends. What a killed
//! one left behind goes with the next start.

use std::fs;
use std::path::{Path, PathBuf};

use highwater_meta::config::NodeConfig;

use crate::{logging, serve};

/// Removes the directory when the node has ended.
#[derive(Debug)]
struct ThrowAway(PathBuf);

impl Drop for ThrowAway {
    fn drop(&mut self) {
        // What cannot be removed is left to the system's own cleaning of temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

const DIRECTORY_PREFIX: &str = "highwater-dev-";

/// Removes the directories of nodes that ended without doing so (SIGKILL, SIGQUIT, a crash): those
/// whose lock is free. One without a lock file may be of a node that is starting.
fn remove_left_behind(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_ours = name.to_string_lossy().starts_with(DIRECTORY_PREFIX);
        if is_ours && let Ok(Some(_lock)) = highwater_reactor::lock_for_inspection(&entry.path()) {
            // Another user's stays where it is.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn pairs(data_dir: &Path, listen: &str, cores: usize) -> Vec<(String, String)> {
    let pair = |key: &str, value: String| (key.to_string(), value);
    vec![
        pair("data_dir", data_dir.display().to_string()),
        pair("listen", listen.to_string()),
        // Any free port: a node for trying things out starts beside whatever else is running.
        pair("ops_listen", "127.0.0.1:0".to_string()),
        pair("cores", cores.to_string()),
        pair("tail_cache_mb", "64".to_string()),
        pair("log_level", "warn".to_string()),
        pair("group_initial_rebalance_delay_ms", "0".to_string()),
        pair("delete_retention_hours", "0".to_string()),
    ]
}

/// Runs until SIGTERM or Ctrl-C.
///
/// # Errors
/// A start that failed, in a sentence with the remedy.
pub fn run(listen: &str, cores: usize) -> Result<(), String> {
    let parent = std::env::temp_dir();
    remove_left_behind(&parent);
    let name = format!("{DIRECTORY_PREFIX}{}", std::process::id());
    let throw_away = ThrowAway(parent.join(name));
    let config = NodeConfig::load(None, [], &pairs(&throw_away.0, listen, cores))
        .map_err(|error| error.to_string())?;
    logging::install(&config.log_level, config.log_format)?;
    serve::serve(config, None, |address| {
        logging::print(&format!(
            "\nTry, in another terminal:\n\n  \
             highwater topic create greetings --partitions 2 --bootstrap-server {address}\n  \
             echo 'hello' | highwater produce greetings --bootstrap-server {address}\n  \
             highwater consume greetings --bootstrap-server {address}\n\n\
             Any Kafka client works too: bootstrap.servers={address}\n\
             Ctrl-C ends it and removes {}.\n",
            throw_away.0.display()
        ));
    })
    .map(drop)
    .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_killed_node_left_goes_and_what_one_uses_stays() {
        let parent = ThrowAway(std::env::temp_dir().join(format!("dev-{}", std::process::id())));
        let path = |name: &str| parent.0.join(name);
        let lock = |name: &str| highwater_reactor::lock_data_dir(&path(name)).expect("free");
        drop(lock("highwater-dev-1"));
        let held = lock("highwater-dev-2");
        drop(lock("another-program-3"));
        fs::create_dir(path("highwater-dev-4")).expect("a node that starts");
        remove_left_behind(&parent.0);
        let there = [1, 2, 4].map(|number| path(&format!("highwater-dev-{number}")).exists());
        assert_eq!(there, [false, true, true]);
        assert!(path("another-program-3").exists());
        drop(held);
    }
}
