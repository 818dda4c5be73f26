//! `protections.toml`, with which a data directory remembers how its last startup was secured. A startup
//! that omits one of those settings is refused before any port listens.
//!
//! Every startup writes the file, also one without any protection. If the file is missing, unreadable or
//! older than the last run, an earlier release may have used the directory. The metadata log is then
//! consulted.

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;
use highwater_cli::text_file::{self, SETTINGS_BYTES_MAX};
use highwater_meta::config::NodeConfig;
use highwater_meta::config::protections::Protections;
use highwater_reactor::OsBootDisk;
use highwater_store::Superblock;
use highwater_store::spare::Spare;
use serde::{Deserialize, Serialize};

use crate::boot::BootError;
use crate::cluster_file::{self, ClusterFile};
use crate::stored_metadata::StoredMetadata;

const FILE: &str = "protections.toml";
const HEADER: &str =
    "# Written at each startup. To change these settings, change the node's configuration.\n\n";

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct ProtectionsFile {
    /// The run that wrote the file.
    run: u64,
    /// Whether that run was one of a cluster's member.
    is_member: bool,
    protections: Protections,
    /// `protections`, and those that the run may have had. Empty if the file is current.
    #[serde(skip)]
    assumed: Protections,
    /// The file is older than the last run, as after a run of an earlier release.
    #[serde(skip)]
    is_outdated: bool,
}

/// `None` if the directory has no such file, or one that cannot be read.
fn read(config: &NodeConfig) -> Option<ProtectionsFile> {
    let path = config.data_dir.join(FILE);
    if !path.exists() {
        return None;
    }

    let parsed = text_file::read(&path, SETTINGS_BYTES_MAX)
        .and_then(|text| toml::from_str(&text).map_err(|error| error.message().to_owned()));
    parsed
        .inspect_err(|why| {
            tracing::warn!(
                why,
                "{FILE} cannot be read; the metadata log takes its place"
            );
        })
        .ok()
}

/// What is known about the last startup on the directory. That of an empty directory had nothing.
fn last_startup(config: &NodeConfig, disk: &OsBootDisk) -> ProtectionsFile {
    let file = read(config);
    // The startup reports a corrupt superblock later.
    let Ok(superblock) = Superblock::open(disk) else {
        return file.unwrap_or_default();
    };
    let mut last = match file {
        Some(file) if file.run >= superblock.served_run => return file,
        Some(file) => ProtectionsFile {
            is_outdated: true,
            ..file
        },
        None => ProtectionsFile::default(),
    };

    let image = StoredMetadata::read(disk, superblock.node_id).image;
    if !mutant("N03") {
        image.infer_protections(config, &mut last.protections);
        last.assumed = last.protections.clone();
        image.assume_protections(config, &mut last.assumed);
    }
    // The spare shows a member that has set its metadata log aside, to copy it again.
    last.is_member |= image.cluster.node(superblock.node_id).is_some()
        || Spare::read(disk, cluster_file::FILE).is_some();
    last
}

/// Compares a configuration with what its data directory remembers. It writes nothing. Returns whether
/// an earlier release has used the directory since this one.
///
/// # Errors
/// The configuration omits a protection, or would make a new member with logins and an open peer port.
pub(crate) fn check(config: &NodeConfig) -> Result<bool, BootError> {
    let disk = OsBootDisk::new(&config.data_dir, false);
    let last = last_startup(config, &disk);
    let (known, assumed) = (
        config.omissions(&last.protections),
        config.omissions(&last.assumed),
    );
    let history = if known.is_some() {
        "was secured, but"
    } else {
        "has users or ACLs, but no record of whether its last startup was secured. If it was,"
    };
    if let Some(omissions) = assumed.or(known).filter(|_| !mutant("N02")) {
        let directory = config.data_dir.display();
        return Err(BootError(format!("{directory} {history} {omissions}")));
    }

    // A member that has served keeps running with an open peer port, and reports a critical condition.
    if !last.is_member
        && (!config.seeds.is_empty() || ClusterFile::read(&disk, &config.data_dir)?.is_some())
    {
        config.check_new_member().map_err(BootError::of)?;
    }
    Ok(last.is_outdated)
}

/// Stores the protections of a run that has begun, and does not serve yet.
///
/// # Errors
/// The disk refuses to store a protection that the directory does not know yet.
pub(crate) fn write(
    config: &NodeConfig,
    disk: &mut OsBootDisk,
    is_member: bool,
) -> Result<(), BootError> {
    let file = ProtectionsFile {
        run: Superblock::open(disk).map_err(BootError::of)?.sequence,
        is_member,
        protections: config.protections(),
        ..ProtectionsFile::default()
    };
    let text = toml::to_string(&file).map_err(BootError::of)?;
    let written = disk.write_whole(FILE, [HEADER, &text].concat().as_bytes());
    let Err(error) = written else {
        return Ok(());
    };

    // A node has to start on a full disk, so that its operator can delete records. The metadata log is no
    // substitute for a missing file here, because the same disk may refuse the node's publication.
    let stored = read(config).unwrap_or_default();
    if stored.protections == file.protections {
        tracing::warn!(%error, "cannot write {FILE}; the next startup retries");
        return Ok(());
    }
    Err(BootError(format!(
        "cannot store this startup's security settings in {}: {error}; free a few kilobytes, or check the \
         permissions",
        config.data_dir.join(FILE).display()
    )))
}
