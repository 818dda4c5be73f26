//! The audit log: JSON lines in a file of their own, or only what went wrong in the node's log.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use highwater_cli::printable;
use highwater_meta::config::NodeConfig;
use highwater_reactor::now;
use highwater_security::audit::{AuditLog, Entry, Event};
use serde::Serialize;
use serde_json::json;

use crate::logging::AUDIT;
use crate::logging::line_queue::LineQueue;

/// Entries per second that the node's log takes.
const LOGGED_PER_SECOND_MAX: u64 = 20;

/// Follows a rotation that renames or removes the file.
struct AuditFile(PathBuf, File);

fn open(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

impl Write for AuditFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.metadata().ok().map(|it| it.ino()) != Some(self.1.metadata()?.ino()) {
            self.1 = open(&self.0)?;
        }
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Serialize)]
struct Line<T> {
    time: String,
    #[serde(flatten)]
    entry: T,
}

fn push(entry: impl Serialize) {
    let time =
        humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(now().wall_ms as u64))
            .to_string();
    let text = serde_json::to_string(&Line { time, entry }).expect("an entry is data") + "\n";
    if let Some(queue) = AUDIT.get() {
        queue.push(printable::json(&text).as_bytes());
    }
}

#[derive(Debug)]
struct ToFile;

impl AuditLog for ToFile {
    fn record(&self, entry: &Entry<'_>) {
        push(entry);
    }

    fn lost(&self) -> u64 {
        AUDIT.get().map_or(0, LineQueue::lost)
    }
}

#[derive(Debug, Default)]
struct ToNodeLog {
    second: AtomicU64,
    in_second: AtomicU64,
    lost: AtomicU64,
}

impl AuditLog for ToNodeLog {
    fn record(
        &self,
        Entry {
            event,
            principal,
            address,
            listener,
        }: &Entry<'_>,
    ) {
        let (message, detail) = match event {
            Event::Login { .. } | Event::Access(_) | Event::Change { .. } => return,
            Event::LoginFailed { mechanism, reason } => {
                ("login failed", format!("{mechanism}: {reason}"))
            }
            Event::Denied(it) | Event::WouldDeny(it) => (
                if let Event::Denied(_) = event {
                    "denied"
                } else {
                    "would deny"
                },
                format!(
                    "{:?} on {:?} {}",
                    it.operation, it.resource_type, it.resource
                ),
            ),
        };
        let second = now().monotonic_ns / 1_000_000_000;
        if self.second.swap(second, Ordering::Relaxed) != second {
            self.in_second.store(0, Ordering::Relaxed);
        }
        match self.in_second.fetch_add(1, Ordering::Relaxed) < LOGGED_PER_SECOND_MAX {
            true => tracing::warn!(principal, %address, listener, detail, "{message}"),
            false => drop(self.lost.fetch_add(1, Ordering::Relaxed)),
        }
    }

    fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

pub(super) fn start(config: &NodeConfig) -> Result<Arc<dyn AuditLog>, String> {
    if config.audit_log_file.is_empty() {
        return Ok(Arc::<ToNodeLog>::default());
    }
    let path = super::path_of(config, "audit_log_file", &config.audit_log_file);
    let queue = open(&path).and_then(|file| {
        LineQueue::start("audit", AuditFile(path.clone(), file), |lost| {
            push(json!({"event": "gap", "lost": lost}))
        })
    });
    let queue = queue
        .map_err(|error| format!("audit_log_file: cannot write {}: {error}", path.display()))?;
    AUDIT.get_or_init(|| queue);
    Ok(Arc::new(ToFile))
}
