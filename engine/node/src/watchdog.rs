//! The watchdog of a node that others can stand in for: when it stands still, its clients go to them.
//!
//! Clients would do so when their own timeouts are over, which are half a minute and more. The other nodes
//! replace a node that they have not heard for its lease; core 0 speaks for it, and is what is watched.

use std::io;
use std::time::Duration;

use highwater_meta::config::NodeConfig;
use highwater_reactor::{OsBootDisk, Pulse, Watchdog, start_watchdog};

use crate::cluster_file::ClusterFile;
use crate::logging;

/// Starts it where it is wanted and of any use. It is forked, so this comes before the process has other
/// threads, that of its log included.
///
/// # Errors
/// The kernel does not let it do its work, or the process has threads.
pub fn start(config: &NodeConfig) -> io::Result<Option<Pulse>> {
    let disk = OsBootDisk::new(&config.data_dir, false);
    // What is wrong with the file is said when the node starts.
    let file = ClusterFile::read(&disk, &config.data_dir).ok().flatten();
    // One that keeps the metadata alone is missed by all, and replaced by nobody.
    let has_others = |file: ClusterFile| file.voters.len() > 1 || file.address.is_some();
    if !config.watchdog || config.seeds.is_empty() && !file.is_some_and(has_others) {
        return Ok(None);
    }
    start_watchdog(|watchdog| {
        // Where this fails it fails for the node as well.
        if logging::install(&config.log_level, config.log_format).is_ok() {
            watch(
                watchdog,
                Duration::from_millis(config.node_timeout_ms as u64),
            );
        }
    })
    .map(Some)
}

/// The node's pulse, or the reason why nobody watches it in the log.
#[must_use]
pub fn or_without(started: io::Result<Option<Pulse>>) -> Option<Pulse> {
    started.unwrap_or_else(|error| {
        tracing::warn!(
            %error,
            "this node runs without a watchdog: if it hangs, its clients wait for their own \
             timeouts instead of moving to other nodes. Allow the system call pidfd_getfd, in the \
             seccomp profile of the container and with kernel.yama.ptrace_scope below 2; or set \
             watchdog = false"
        );
        None
    })
}

fn watch(mut watchdog: Watchdog, timeout: Duration) {
    loop {
        watchdog.wait_for_standstill(timeout);
        match watchdog.close_clients() {
            Ok(connections) => tracing::warn!(
                connections,
                "this node is unresponsive, and other nodes lead its partitions: its watchdog has \
                 closed its client connections, and rejects new ones until the node resumes"
            ),
            Err(error) => tracing::warn!(
                %error,
                "this node is unresponsive, and its watchdog cannot close its client connections, \
                 so clients wait for their own timeouts; restart the process"
            ),
        }
        let stood_still_ms = watchdog.wait_until_it_goes_on().as_millis() as u64;
        tracing::info!(
            stood_still_ms,
            "this node has resumed and accepts clients again"
        );
    }
}
