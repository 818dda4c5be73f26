//! Remembers where a partition ended when it was restored from quarantine with open transactions.
//!
//! Those transactions may have missed their markers, and stay suspect through any number of restarts. The
//! end is the name of an empty file. It is durable before the metadata log records the restore, because no
//! core starts until all have recovered.

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Offset, TopicId};

use crate::base::quarantine::RESTORED_DIRECTORY as DIRECTORY;
use crate::core::Core;
use crate::policies::guards::Guards;

/// Stores the ends of this core's logs in the topics that this startup has `restored`, and loads those of
/// earlier startups.
///
/// # Errors
/// A message that names the path.
pub fn recover(
    core: &Core,
    guards: &mut Guards,
    boot: &mut dyn BootDisk,
    restored: &[TopicId],
) -> Result<(), String> {
    let topics = core.image.topics_by_name();
    for topic in topics.filter_map(|topic| core.table.by_id(topic.id)) {
        for (partition, log) in topic.local_logs() {
            if core.store.unmarked_transactions(log).is_empty() {
                continue;
            }
            let directory = format!("{DIRECTORY}/{}/{partition}", topic.id);
            let end = if restored.contains(&topic.id) {
                store(boot, &directory, core.store.log_end(log)).map(Some)
            } else {
                load(boot, &directory)
            };
            let end = end.map_err(|error| {
                format!("{directory}: {error}; free or repair the disk, and start again")
            })?;
            guards
                .inquiries
                .restored_ends
                .extend(core.store.key(log).zip(end));
        }
    }
    if core.id == CoreId(0) && core.cluster.is_none() {
        remove_those_of_deleted_topics(core, boot);
    }
    Ok(())
}

fn store(boot: &mut dyn BootDisk, directory: &str, end: Offset) -> Result<Offset, DiskError> {
    if load(boot, directory)?.is_some_and(|former| former != end) {
        boot.remove(directory)?;
    }
    if !mutant("T41") {
        boot.write_whole(&format!("{directory}/{}", end.0), &[])?;
    }
    Ok(end)
}

fn load(boot: &dyn BootDisk, directory: &str) -> Result<Option<Offset>, DiskError> {
    match boot.list(directory) {
        Ok(entries) => Ok(entries
            .iter()
            .find_map(|it| it.name.parse().ok())
            .map(Offset)),
        Err(DiskError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

fn remove_those_of_deleted_topics(core: &Core, boot: &mut dyn BootDisk) {
    for entry in boot.list(DIRECTORY).unwrap_or_default() {
        let path = format!("{DIRECTORY}/{}", entry.name);
        if core
            .image
            .topics_by_name()
            .all(|topic| topic.id.to_string() != entry.name)
            && let Err(error) = boot.remove(&path)
        {
            tracing::warn!(%error, path, "cannot remove a directory; the next startup tries again");
        }
    }
}
