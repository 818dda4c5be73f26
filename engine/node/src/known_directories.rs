//! Remembers where each node of this user keeps its data, because the default `data_dir` is relative.
//! From another working directory the same command would otherwise start an empty node, found a second
//! cluster under the same name, or replace the member that it is meant to restart.
//!
//! An entry is a symbolic link below `$XDG_STATE_HOME/highwater/directories/HOST`. Its name identifies a
//! node: the cluster's name and the peer address, or a standalone node's client address. A checksum of
//! the target follows, so that a startup on a copy adds a link and replaces none.
//! An entry never chooses a directory. It only stops a startup that would format a second one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use highwater_base::crc::crc32c;
use highwater_base::mutants::mutant;
use highwater_meta::config::{NodeConfig, Origin};
use highwater_reactor::OsBootDisk;
use highwater_store::{Superblock, SuperblockError};

use crate::boot::BootError;
use crate::cluster_file::ClusterFile;
use crate::configuration::machine_name;

/// Links into absent volumes that are kept. Beyond this number the oldest ones are removed.
const ABSENT_LINKS_MAX: usize = 256;

/// See the module.
#[derive(Debug)]
pub(crate) struct KnownDirectories {
    /// The directory with the links. `None` for a user without a home.
    links: Option<PathBuf>,
    /// `data_dir`, if it depends on the working directory and the command line does not show that.
    relative: Option<PathBuf>,
}

/// Whether a node has formatted this directory. A corrupt or unreadable superblock counts.
fn is_formatted(directory: &Path) -> bool {
    let superblock = Superblock::open(&OsBootDisk::new(directory, false));
    directory.exists() && !matches!(superblock, Err(SuperblockError::Absent))
}

/// Whether a directory may be on a volume that is not mounted: its parent is missing too. Programs delete
/// whole trees below `/tmp`, and no volume is expected there.
fn is_on_absent_volume(directory: &Path) -> bool {
    !directory.starts_with("/tmp") && directory.parent().is_some_and(|parent| !parent.exists())
}

/// A path as an operator can paste it into a command.
fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    shlex::try_quote(&text).map_or_else(|_| text.to_string(), String::from)
}

fn is_from_command_line(config: &NodeConfig) -> bool {
    config.origins.get("data_dir") == Some(&Origin::CommandLine)
}

/// The start of the names of a node's links. `None` for a standalone node that gets another port at each
/// startup.
fn link_name(config: &NodeConfig) -> Option<String> {
    let name = if config.seeds.is_empty() {
        let (_, listener) = config.listeners().next()?;
        Some(listener.address).filter(|address| !address.ends_with(":0"))?
    } else {
        format!("{}@{}", config.cluster_name, config.peer_address)
    };
    Some(name.replace('/', "_") + "#")
}

impl KnownDirectories {
    /// `config` has `data_dir` as it was written.
    pub fn new(config: &NodeConfig) -> KnownDirectories {
        let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        let state = state
            .filter(|path| path.is_absolute())
            .or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        let is_implied = config.data_dir.is_relative() && !is_from_command_line(config);
        KnownDirectories {
            // Several hosts may mount one home.
            links: state.map(|path| path.join("highwater/directories").join(machine_name())),
            relative: is_implied.then(|| config.data_dir.clone()),
        }
    }

    /// The links, each with its target.
    fn entries(&self) -> impl Iterator<Item = (PathBuf, PathBuf)> {
        let entries = self.links.iter().flat_map(fs::read_dir).flatten().flatten();
        entries.filter_map(|entry| Some((entry.path(), fs::read_link(entry.path()).ok()?)))
    }

    /// Release 0.4.0 made no links, so this looks where a command runs after a login: in the home.
    fn unlinked_in_home(&self, config: &NodeConfig) -> Option<PathBuf> {
        let directory = std::env::home_dir()?.join(self.relative.as_ref()?);
        let file = ClusterFile::read(&OsBootDisk::new(&directory, false), &directory).ok()?;
        let is_same_kind = match file {
            Some(file) => file.name.as_ref() == Some(&config.cluster_name),
            None => config.seeds.is_empty(),
        };
        (is_same_kind && self.entries().all(|(_, target)| target != directory)).then_some(directory)
    }

    /// Whether [`Self::check`] can fail: `data_dir` is empty, and depends on the working directory.
    pub fn applies_to(&self, config: &NodeConfig) -> bool {
        self.relative.is_some() && !is_formatted(&config.data_dir) && !mutant("N04")
    }

    /// Checks a node that may be about to format `data_dir`. With seeds, `config` has its `peer_address`.
    ///
    /// # Errors
    /// `data_dir` is empty and depends on the working directory, and the same node has its data elsewhere.
    pub fn check(&self, config: &NodeConfig) -> Result<(), BootError> {
        let Some(name) = link_name(config).filter(|_| self.applies_to(config)) else {
            return Ok(());
        };
        let is_own = |link: &Path| {
            link.file_name()
                .is_some_and(|it| it.to_string_lossy().starts_with(&name))
        };
        let own: Vec<_> = self.entries().filter(|(link, _)| is_own(link)).collect();

        // A directory that was deleted or emptied is how an operator starts over, or replaces a disk.
        let targets = own.iter().map(|(_, target)| target.clone());
        let candidates = targets.chain(self.unlinked_in_home(config));
        let formatted: Vec<String> = candidates
            .filter(|it| is_formatted(it))
            .map(|it| shell_word(&it))
            .collect();
        let absent = own.iter().find(|(_, target)| is_on_absent_volume(target));

        // Only the operator knows which of several directories is the original.
        let (former, remedy) = match (&formatted[..], absent) {
            ([], None) => return Ok(()),
            ([], Some((link, target))) => (
                format!("{}, whose parent is missing", shell_word(target)),
                format!(
                    "Mount that volume; if the data is gone for good, run `rm {}`",
                    shell_word(link)
                ),
            ),
            ([only], _) => (only.clone(), format!("Start it with --data-dir {only}")),
            (several, _) => (
                several.join(" or "),
                "Pass the current one as --data-dir".to_owned(),
            ),
        };
        let node = if config.seeds.is_empty() {
            "this standalone node".to_owned()
        } else {
            format!("this node of the cluster {:?}", config.cluster_name)
        };
        let here = shell_word(&config.data_dir);
        Err(BootError(format!(
            "{node} has its data in {former}, but from this working directory data_dir is {here}, which is \
             empty. {remedy}. For another, empty node, pass --data-dir {here}"
        )))
    }

    /// Notes the directory of a node that is about to serve.
    pub fn remember(&self, config: &NodeConfig) {
        // Many standalone nodes take turns at one address. One that is given its directory is not the node
        // of a later command without any.
        if config.seeds.is_empty() && is_from_command_line(config) {
            return;
        }
        let Some(name) = link_name(config) else {
            return;
        };

        // A service or a container often has no home to write to, and an absolute path needs none.
        if let Err(error) = self.link(&name, &config.data_dir)
            && self.relative.is_some()
        {
            tracing::warn!(
                %error,
                data_dir = %config.data_dir.display(),
                "cannot remember the data directory, so a startup from another working directory would \
                 create an empty one; set data_dir to an absolute path, or set XDG_STATE_HOME"
            );
        }
    }

    fn link(&self, name: &str, data_dir: &Path) -> io::Result<()> {
        let links = self.links.as_ref();
        let links = links.ok_or_else(|| io::Error::other("this user has no home directory"))?;
        let checksum = crc32c(data_dir.as_os_str().as_encoded_bytes());
        let link = links.join(format!("{name}{checksum:08x}"));
        if link.is_symlink() {
            return Ok(());
        }

        self.prune();
        fs::create_dir_all(links)?;
        std::os::unix::fs::symlink(data_dir, link)
    }

    /// Removes the links of deleted directories, which limits the number of links.
    fn prune(&self) {
        let dangling = self
            .entries()
            .filter(|(_, target)| matches!(target.try_exists(), Ok(false)));
        let (mut absent, deleted): (Vec<_>, Vec<_>) =
            dangling.partition(|(_, target)| is_on_absent_volume(target));
        absent.sort_by_cached_key(|(link, _)| {
            link.symlink_metadata().and_then(|it| it.modified()).ok()
        });
        let oldest = absent.iter().rev().skip(ABSENT_LINKS_MAX);

        for (link, _) in deleted.iter().chain(oldest) {
            // Another node may remove the same link at this moment.
            let _ = fs::remove_file(link);
        }
    }
}
