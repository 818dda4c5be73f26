//! `log quarantine`: what waits in quarantine, the way back, and the way out.
//!
//! `restore` needs a stopped node: it moves the data below `topics/` and leaves an entry `restoring`,
//! by which the next start registers the topic. `list` and `purge` work beside a running node, which
//! touches an entry only to add it and, long after, to remove it.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use highwater_base::TopicId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_broker::boot::restored::{PutBackError, put_back};
use highwater_broker::boot::set_aside::{directories, entries};
use highwater_broker::quarantine::{Entry, Note, Reason};
use highwater_cli::{Preview, Watch};
use highwater_meta::image::{is_internal, is_topic_name};
use highwater_reactor::{OsBootDisk, lock_data_dir};
use serde_json::json;

use super::line::Line;
use super::moved_copies::MovedCopies;
use super::place::is_data_directory;
use super::verify::topics_of;
use super::{Format, LogToolError};

pub(super) const HELP: &str = "\
Data of a topic that is not in the metadata is never served. A deleted topic is kept for
delete_retention_hours. An unknown topic (the metadata log lost its end, or is an old copy) is kept
until an operator decides. Bytes that were truncated from the end of a log are kept for
delete_retention_hours too; `highwater log dump` shows their records.

Examples:
  highwater log quarantine list highwater-data
  highwater log quarantine restore highwater-data 1764559200000-deleted-AAAAAAAAAAAAAAAAAAAAAA
  highwater log quarantine purge highwater-data --deleted          free the space now";

const HELP_RESTORE: &str = "\
The node must be stopped. The data goes back to where it was and the next start registers the topic
under its old id, with the partitions and the configuration it had. Of a topic that was not deleted
(unknown) the number of partitions is not known: it is taken from the directories there are, and
keys find their partitions only if it is right, so give --partitions where you know better.
The groups of a deleted topic get back the offsets that they had in it.
Transactions that are open in the topic are aborted, unless their coordinator proves a commit.

Example:
  highwater log quarantine restore highwater-data 1764559200000-unknown-AAAAAAAAAAAAAAAAAAAAAA";

/// The commands.
#[derive(Debug, Subcommand)]
pub enum QuarantineCommand {
    /// List the entries in quarantine and their sizes.
    List {
        /// The data directory.
        path: std::path::PathBuf,
        /// One JSON object per line.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Restore a topic on a stopped node.
    #[command(after_help = HELP_RESTORE)]
    Restore(RestoreArgs),
    /// Remove data in quarantine permanently.
    Purge(PurgeArgs),
}

/// Flags of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The data directory.
    path: std::path::PathBuf,
    /// The entry, as `list` shows it.
    entry: String,
    /// The topic's name from now on, where its own is taken.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// How many partitions the topic has, at least those that are there.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
}

/// Flags of `purge`.
#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// The data directory.
    path: std::path::PathBuf,
    /// The entries, as `list` shows them.
    #[arg(required_unless_present_any = ["deleted", "all"])]
    entries: Vec<String>,
    /// Everything of topics that were deleted, truncated bytes, and replicas that have moved to other
    /// nodes. The replicas of a topic that has had an unclean election stay.
    #[arg(long)]
    deleted: bool,
    /// Everything, data of topics that nobody deleted included.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    preview: Preview,
}

/// An entry and what is in it.
#[derive(Debug)]
struct Held {
    /// The topic's directory in it, if there is one.
    topic: Option<String>,
    note: Option<Note>,
    partitions: Vec<u32>,
    bytes: u64,
}

pub(super) fn run(command: &QuarantineCommand, out: &mut dyn Write) -> Result<(), LogToolError> {
    match command {
        QuarantineCommand::List { path, json, watch } => {
            let (disk, format) = (open(path)?, Format::of(*json));
            match watch.interval() {
                Some(interval) => keep_listing(&disk, format, interval, out),
                None => list(&disk, format, out),
            }
        }
        QuarantineCommand::Restore(args) => restore(args, out),
        QuarantineCommand::Purge(args) => purge(args, out),
    }
}

fn usage<T>(message: impl Into<String>) -> Result<T, LogToolError> {
    Err(LogToolError::Usage(message.into()))
}

fn at(path: &str) -> impl Fn(DiskError) -> LogToolError + '_ {
    move |error| LogToolError::Disk {
        path: path.to_owned(),
        error,
    }
}

fn open(path: &Path) -> Result<OsBootDisk, LogToolError> {
    match is_data_directory(path) {
        true => Ok(OsBootDisk::new(path, false)),
        false => usage(format!("{} is not a data directory", path.display())),
    }
}

fn all_entries(disk: &OsBootDisk) -> Result<Vec<Entry>, LogToolError> {
    entries(disk).map_err(at(highwater_broker::quarantine::DIRECTORY))
}

fn look_into(disk: &OsBootDisk, entry: Entry) -> Result<Held, LogToolError> {
    let path = entry.path();
    let topic = directories(disk, &path).map_err(at(&path))?.pop();
    let mut held = Held {
        note: Note::read(disk, entry).ok(),
        partitions: Vec::new(),
        bytes: 0,
        topic,
    };
    let Some(topic) = &held.topic else {
        return Ok(held);
    };
    let path = entry.topic_path(topic);
    for name in directories(disk, &path).map_err(at(&path))? {
        let below = format!("{path}/{name}");
        let files = disk.list(&below).map_err(at(&below))?;
        held.bytes += files.iter().map(|file| file.size_bytes).sum::<u64>();
        held.partitions.extend(name.parse::<u32>());
    }
    held.partitions.sort_unstable();
    Ok(held)
}

fn list(disk: &OsBootDisk, format: Format, out: &mut dyn Write) -> Result<(), LogToolError> {
    let found = all_entries(disk)?;
    if found.is_empty() && format == Format::Text {
        writeln!(out, "nothing is in quarantine")?;
    }
    for entry in found {
        let held = look_into(disk, entry)?;
        let named = held.note.as_ref().map(|note| note.topic.clone());
        Line::new("entry")
            .with("name", entry.to_string())
            .with("reason", entry.reason.name())
            .with("topic", held.topic.or(named))
            .with("topic_id", entry.topic_id.to_string())
            .with("since_ms", entry.since_ms)
            .with("partitions", held.partitions.len())
            .with("bytes", held.bytes)
            .write(format, out)?;
    }
    Ok(())
}

/// Lists until Ctrl-C. A running node may remove an entry while it is read.
fn keep_listing(
    disk: &OsBootDisk,
    format: Format,
    interval: Duration,
    out: &mut dyn Write,
) -> Result<(), LogToolError> {
    loop {
        if format == Format::Text {
            out.write_all(Watch::heading().as_bytes())?;
        }
        match list(disk, format, out) {
            Err(error @ LogToolError::Disk { .. }) => crate::output::complain(&error.to_string()),
            listed => listed?,
        }
        out.flush()?;
        #[allow(clippy::disallowed_methods)] // The user has asked for this pause.
        std::thread::sleep(interval);
    }
}

fn named(disk: &OsBootDisk, name: &str) -> Result<Entry, LogToolError> {
    let known = all_entries(disk)?;
    match Entry::parse(name).filter(|entry| known.contains(entry)) {
        Some(entry) => Ok(entry),
        None => usage(format!(
            "there is no {name:?} in quarantine; `highwater log quarantine list` shows the entries"
        )),
    }
}

fn restore(args: &RestoreArgs, out: &mut dyn Write) -> Result<(), LogToolError> {
    let mut disk = open(&args.path)?;
    let locked = lock_data_dir(&args.path);
    let _lock = locked.map_err(|error| LogToolError::Usage(error.to_string()))?;
    let entry = named(&disk, &args.entry)?;
    if entry.reason == Reason::Truncated {
        return usage(format!(
            "{entry} holds only the truncated end of a log, which cannot be put back; read it with \
             `highwater log dump` and produce the records that you need again"
        ));
    }
    if entry.reason == Reason::Corrupt {
        return usage(format!(
            "{entry} holds replicas that were copied again from other nodes, and cannot be put back; \
             read it with `highwater log dump`"
        ));
    }
    let held = look_into(&disk, entry)?;
    let Some(former) = held.topic.clone() else {
        return usage(format!(
            "{entry} holds no data: the next startup applies it"
        ));
    };
    let topic = args.new_name.clone().unwrap_or_else(|| former.clone());
    check_name(&disk, &topic, entry.topic_id)?;
    let there = held.partitions.last().map_or(1, |last| last + 1);
    let known = held.note.as_ref().map_or(0, |note| note.partitions);
    let partitions = args.partitions.unwrap_or(known.max(there));
    if partitions < there {
        return usage(format!(
            "--partitions is {partitions}, but partition {} is there",
            there - 1
        ));
    }
    let note = Note {
        topic: topic.clone(),
        partitions,
        config: held.note.map_or_else(Vec::new, |note| note.config),
    };
    put_back(&mut disk, entry, &former, &note).map_err(|error| match error {
        PutBackError::Occupied { path } => {
            LogToolError::Usage(format!("{path} has some of these partitions already"))
        }
        PutBackError::Disk { path, error } => LogToolError::Disk { path, error },
    })?;
    writeln!(
        out,
        "{} partitions of topic {topic} are back; the next start of the node registers it with \
         {partitions} partitions under its old id {}",
        held.partitions.len(),
        entry.topic_id
    )?;
    Ok(())
}

fn check_name(disk: &OsBootDisk, topic: &str, id: TopicId) -> Result<(), LogToolError> {
    if !is_topic_name(topic) && !is_internal(topic) {
        return usage(format!("{topic:?} is not a valid topic name"));
    }
    let Some(known) = topics_of(disk) else {
        return usage("the metadata log is corrupt; `highwater log verify` has details");
    };
    if let Some(name) = known.get(&id) {
        return usage(format!("the topic exists, as {name}; nothing was moved"));
    }
    match known.values().any(|name| name == topic) {
        true => usage(format!(
            "another topic {topic} exists now; choose a new name with --as NAME"
        )),
        false => Ok(()),
    }
}

fn purge(args: &PurgeArgs, out: &mut dyn Write) -> Result<(), LogToolError> {
    let mut disk = open(&args.path)?;
    let mut gone = Vec::new();
    for name in &args.entries {
        gone.push(named(&disk, name)?);
    }
    let moved = MovedCopies::default();
    for entry in all_entries(&disk)? {
        if args.deleted
            && !args.all
            && !gone.contains(&entry)
            && let Some(why) = moved.doubt(&disk, entry)
        {
            writeln!(
                out,
                "kept {entry}: {why}; name the entry or pass --all to remove it"
            )?;
            continue;
        }
        let is_meant = match entry.reason {
            Reason::Deleted | Reason::Moved | Reason::Truncated => args.deleted || args.all,
            Reason::Unknown | Reason::Corrupt => args.all,
            // It is a note of what has been put back.
            Reason::Restoring => false,
        };
        if is_meant && !gone.contains(&entry) {
            gone.push(entry);
        }
    }

    // An entry that cannot be counted stops the command before it has removed any.
    let counted = gone.iter().map(|entry| look_into(&disk, *entry));
    let counted = counted.collect::<Result<Vec<Held>, _>>()?;

    let executes = !args.preview.dry_run;
    let verb = if executes { "removed" } else { "would remove" };
    for (entry, held) in gone.iter().zip(counted) {
        let path = entry.path();
        if executes {
            disk.remove(&path).map_err(at(&path))?;
        }
        let removed = json!(held.topic);
        writeln!(out, "{verb} {entry}: topic {removed}, {} bytes", held.bytes)?;
    }
    if executes {
        super::journal_traces::require_none(&disk, &args.path, &gone)?;
    }
    Ok(())
}
