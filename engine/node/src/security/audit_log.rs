//! The audit log: JSON lines in a file of their own, or only what went wrong in the node's log.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

use highwater_cli::printable;
use highwater_meta::config::NodeConfig;
use highwater_reactor::now;
use highwater_security::NAME_BYTES_MAX;
use highwater_security::audit::{AuditLog, Entry, Event, REPEAT_NS, hash_of};
use serde_json::{Value, json};

use crate::logging::AUDIT;
use crate::logging::line_queue::LineQueue;

/// Entries per second that the node's log takes.
const LOGGED_PER_SECOND_MAX: u64 = 20;
/// Beyond that, it takes one denial in each interval for about this many principals.
const PRINCIPALS_MAX: usize = 1024;
/// The texts of an entry's object, before JSON escapes them.
const OBJECT_BYTES_MAX: usize = 8 * 1024;

/// The node's id, for the thread that reports gaps too.
static NODE: AtomicI32 = AtomicI32::new(0);

/// Rotates itself, and follows a rotation that renames or removes the file.
struct AuditFile {
    path: PathBuf,
    file: File,
    bytes_max: u64,
}

fn open(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

impl Write for AuditFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.path.metadata().ok().map(|it| it.ino()) != Some(self.file.metadata()?.ino()) {
            self.file = open(&self.path)?;
        }
        // A pipe, or a link such as /dev/stdout, is never renamed.
        let found = self.path.symlink_metadata()?;
        if self.bytes_max > 0
            && found.is_file()
            && found.len() + bytes.len() as u64 > self.bytes_max
        {
            let mut old = self.path.clone().into_os_string();
            old.push(".old");
            std::fs::rename(&self.path, old)?;
            self.file = open(&self.path)?;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Cuts long texts, and drops the elements for which no room is left. Returns whether it changed anything.
fn truncate(value: &mut Value, room: &mut usize) -> bool {
    let mut is_cut = false;
    let mut keep = |name: &str, it: &mut Value, is_required: bool| {
        // Punctuation, or a number.
        *room = room.saturating_sub(name.len() + 8);
        let fits = *room > 0 || is_required;
        is_cut |= !fits || truncate(it, room);
        fits
    };
    match value {
        Value::Array(all) => all.retain_mut(|it| keep("", it, false)),
        Value::Object(all) => {
            all.retain(|name, it| {
                keep(name, it, ["topic", "group", "broker"].contains(&&name[..]))
            });
        }
        Value::String(text) => {
            is_cut = text.len() > NAME_BYTES_MAX;
            text.truncate(shortened(text).len());
            *room = room.saturating_sub(text.len());
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    is_cut
}

fn push(mut entry: Value) {
    let fields = entry
        .as_object_mut()
        .into_iter()
        .flat_map(|it| it.values_mut());
    if fields.fold(false, |is_cut, it| {
        truncate(it, &mut { OBJECT_BYTES_MAX }) | is_cut
    }) {
        entry["truncated"] = true.into();
    }
    let time = highwater_times::rfc3339_millis(now().wall_ms);
    let node = NODE.load(Ordering::Relaxed);
    // Log shippers look for the time at the start of a line.
    let text = format!(
        "{{\"time\":\"{time}\",\"node\":{node},{}\n",
        &entry.to_string()[1..]
    );
    if let Some(queue) = AUDIT.get() {
        queue.push(printable::json(&text).as_bytes());
    }
}

#[derive(Debug)]
struct ToFile;

impl AuditLog for ToFile {
    fn record(&self, entry: &Entry<'_>) {
        // Denials and failed logins, which need no right, cannot displace the changes that were made.
        let is_made = matches!(
            entry.event,
            Event::Change {
                result: "NONE" | "REQUESTED",
                ..
            }
        );
        if is_made || AUDIT.get().is_some_and(LineQueue::admits_minor) {
            push(json!(entry));
        }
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
    /// By the hash of a principal, the last interval in which one of its denials was logged.
    intervals: Vec<AtomicU64>,
}

impl ToNodeLog {
    fn new() -> ToNodeLog {
        let intervals = (0..PRINCIPALS_MAX)
            .map(|_| AtomicU64::new(u64::MAX))
            .collect();
        ToNodeLog {
            intervals,
            ..ToNodeLog::default()
        }
    }

    /// A noisy client does not hide the denials of another principal.
    fn admits(&self, now_ns: u64, denied: Option<&str>) -> bool {
        let (second, interval) = (now_ns / 1_000_000_000, now_ns / REPEAT_NS);
        if self.second.swap(second, Ordering::Relaxed) != second {
            self.in_second.store(0, Ordering::Relaxed);
        }
        let slot =
            denied.map(|it| &self.intervals[hash_of((it, interval)) as usize % PRINCIPALS_MAX]);
        slot.is_some_and(|it| it.swap(interval, Ordering::Relaxed) != interval)
            || self.in_second.fetch_add(1, Ordering::Relaxed) < LOGGED_PER_SECOND_MAX
    }
}

impl AuditLog for ToNodeLog {
    fn record(
        &self,
        Entry {
            event,
            principal,
            address,
            listener,
            client,
        }: &Entry<'_>,
    ) {
        let (message, detail) = match event {
            Event::Login { .. } | Event::Access(_) | Event::Change { .. } | Event::Http { .. } => {
                return;
            }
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
                    "{:?} on {:?} {}{}{}",
                    it.operation,
                    it.resource_type,
                    shortened(it.resource),
                    it.group
                        .map(|group| format!(" for {group}"))
                        .unwrap_or_default(),
                    if it.filtered {
                        " (only left out of a listing)"
                    } else {
                        ""
                    }
                ),
            ),
        };
        let (principal, client) = (shortened(principal), shortened(client));
        let denied = (!matches!(event, Event::LoginFailed { .. })).then_some(principal);
        match self.admits(now().monotonic_ns, denied) {
            true => tracing::warn!(principal, %address, listener, client, detail, "{message}"),
            false => drop(self.lost.fetch_add(1, Ordering::Relaxed)),
        }
    }

    fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

pub(super) fn start(config: &NodeConfig) -> Result<Arc<dyn AuditLog>, String> {
    if config.audit_log_file.is_empty() {
        return Ok(Arc::new(ToNodeLog::new()));
    }
    NODE.store(config.node_id, Ordering::Relaxed);
    let path = super::path_of(config, "audit_log_file", &config.audit_log_file);
    let queue = open(&path).and_then(|file| {
        let (path, bytes_max) = (path.clone(), u64::from(config.audit_log_mb) << 20);
        LineQueue::start(
            "audit",
            AuditFile {
                path,
                file,
                bytes_max,
            },
            |lost| push(json!({"event": "gap", "lost": lost})),
        )
    });
    let queue = queue
        .map_err(|error| format!("audit_log_file: cannot write {}: {error}", path.display()))?;
    AUDIT.get_or_init(|| queue);
    Ok(Arc::new(ToFile))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_object_is_cut_and_keeps_its_topic() {
        let changes = vec![json!({"key": "k", "value": "é".repeat(9999)}); 999];
        let mut object = json!({"changes": changes, "k".repeat(30_000): 1, "topic": "t"});
        assert!(truncate(&mut object, &mut { OBJECT_BYTES_MAX }));
        assert!(
            object.to_string().len() < OBJECT_BYTES_MAX + 2 * NAME_BYTES_MAX
                && object["topic"] == "t"
        );
        assert!(!truncate(
            &mut json!({"topic": "t", "replicas": [1, 2]}),
            &mut 99
        ));
    }

    #[test]
    fn a_noisy_principal_does_not_hide_another() {
        let log = ToNodeLog::new();
        for now_ns in [0, REPEAT_NS] {
            assert_eq!(
                (0..999)
                    .filter(|_| log.admits(now_ns, Some("User:noisy")))
                    .count(),
                21
            );
            assert!(log.admits(now_ns, Some("User:quiet")) && !log.admits(now_ns, None));
        }
    }
}
