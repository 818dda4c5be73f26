//! What a startup does with the data of an earlier release.
//!
//! A directory has the present format before this release serves from it. A member keeps an older format
//! for as long as its cluster has an older version, so that its former release can open the directory if
//! the upgrade is rejected. `MetadataLog` raises the format when it applies the new version.

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;
use highwater_membership::version::OLDEST;
use highwater_meta::Image;
use highwater_store::superblock::FORMAT_VERSION;
use highwater_store::{Superblock, SuperblockError};

use crate::shard::Shard;

/// Raises the format unless that has to wait. `image` has the committed metadata. Returns whether the
/// directory keeps an older format.
pub(super) fn raise(
    boot: &mut dyn BootDisk,
    is_member: bool,
    image: &Image,
) -> Result<bool, String> {
    let is_older = match Superblock::open(boot) {
        Ok(superblock) => superblock.format_version < FORMAT_VERSION,
        Err(SuperblockError::Absent) => false,
        Err(error) => return Err(error.to_string()),
    };
    if is_member && image.cluster.version() < OLDEST && !mutant("C54") {
        return Ok(is_older);
    }

    if is_older && !mutant("C55") {
        Superblock::raise_format(boot, FORMAT_VERSION).map_err(|error| error.to_string())?;
        tracing::info!(
            format = FORMAT_VERSION,
            "raised the format of the data directory"
        );
    }
    Ok(false)
}

/// After a crash a node may not know that the cluster's upgrade was committed, and neither may its peers of
/// the last release. A record anywhere in the log (`logged`) shows that all nodes supported the version.
pub(super) fn admit_last_release(shard: &mut Shard, logged: &Image) {
    if let Some(replicator) = &mut shard.core.replicator
        && logged.cluster.version() >= OLDEST
    {
        replicator.links().require_version(OLDEST);
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{ClusterId, DiskId, NodeId};
    use highwater_meta::MetadataRecord;
    use highwater_sim_disk::SimDisk;

    use super::*;

    const OLDER_FORMAT: u32 = 4;

    /// The result of a startup on an older directory, and the format that it leaves.
    fn start(is_member: bool, version: u16) -> (bool, u32) {
        let mut disk = SimDisk::default();
        let new = Superblock::format(&mut disk, ClusterId([1; 16]), NodeId(1), DiskId([2; 16]));
        let mut older = Superblock {
            format_version: OLDER_FORMAT,
            ..new.expect("written")
        };
        // An update never lowers the stored format, so the copies are erased first.
        disk.write("superblock", 0, &[0; 4 * 4096])
            .expect("written");
        older.mark_clean(&mut disk).expect("written");

        let mut image = Image::new(1, Default::default());
        image.apply(&MetadataRecord::VersionFinalized { version });
        let is_older = raise(&mut disk, is_member, &image).expect("the disk works");
        let stored = Superblock::open(&disk).expect("it is intact");
        (is_older, stored.format_version)
    }

    #[test]
    fn a_member_keeps_its_format_until_its_cluster_is_upgraded() {
        assert_eq!(start(true, OLDEST - 1), (true, OLDER_FORMAT));
    }

    #[test]
    fn a_node_that_will_serve_raises_its_format() {
        assert_eq!(start(true, OLDEST), (false, FORMAT_VERSION));
        assert_eq!(start(false, 0), (false, FORMAT_VERSION));
    }
}
