//! The mounts of the container image: the directory with the configuration file, and the volume.
//!
//! The image itself lacks that directory. If it exists, the operator has mounted it and expects it to
//! take effect, so a node does not start with open defaults in its place.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use highwater_meta::config::layers::image::{CONFIG_VARIABLE, DATA_DIR_VARIABLE};
use highwater_meta::config::{ConfigError, NodeConfig, Origin};
use highwater_reactor::OsBootDisk;
use highwater_store::{Superblock, SuperblockError};

/// An error names at most this many entries of the directory.
const NAMES_SHOWN_MAX: usize = 5;

fn path_in(variable: &str) -> Option<PathBuf> {
    let value = env::var_os(variable).filter(|it| !it.is_empty());
    value.map(PathBuf::from)
}

/// The mounted directory in which the image looks for its configuration file.
pub(super) struct ConfigMount {
    file: PathBuf,
    directory: PathBuf,
    /// The names of the directory's entries, sorted.
    names: Vec<PathBuf>,
}

impl ConfigMount {
    /// `None` outside the image, and if nothing is mounted.
    pub fn find() -> Result<Option<ConfigMount>, ConfigError> {
        let Some(file) = path_in(CONFIG_VARIABLE) else {
            return Ok(None);
        };
        let directory = file.parent().unwrap_or(&file).to_owned();

        let names: io::Result<Vec<PathBuf>> = fs::read_dir(&directory)
            .and_then(|entries| entries.map(|it| Ok(it?.file_name().into())).collect());
        let mut names = match names {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(ConfigError::new(format!(
                    "{} cannot be listed: {error}; mount a directory that the container's user can \
                     read, with the configuration as {}",
                    directory.display(),
                    file.display()
                )));
            }
        };
        names.sort();

        Ok(Some(ConfigMount {
            file,
            directory,
            names,
        }))
    }

    /// The configuration file, if the mount has an entry of its name. A broken link counts, so that
    /// reading it fails.
    pub fn file(&self) -> Option<&Path> {
        let is_listed = |name: &PathBuf| self.directory.join(name) == self.file;
        self.names.iter().any(is_listed).then_some(&self.file)
    }

    /// Rejects a mount without the configuration file, unless it can be meant for other files only.
    pub fn check_is_used(&self, config: &NodeConfig) -> Result<(), ConfigError> {
        if self.file().is_some() {
            return Ok(());
        }

        let is_toml = |name: &&PathBuf| name.extension().is_some_and(|it| it == "toml");
        let is_open = config.listeners().any(|(_, listener)| listener.is_open());
        let effect = match self.names.iter().find(is_toml) {
            Some(name) => format!("the node would ignore {name:?}"),
            None if is_open && !self.is_named_in(config) => {
                format!("the node would admit everyone ({})", self.contents())
            }
            None => return Ok(()),
        };
        Err(ConfigError::new(format!(
            "{} is mounted, but {} does not exist, so {effect}; mount the node's configuration under \
             that name, or name another file with --config",
            self.directory.display(),
            self.file.display()
        )))
    }

    /// Whether a setting names the directory or a file in it, as `tier_credentials` may.
    fn is_named_in(&self, config: &NodeConfig) -> bool {
        let directory = self.directory.display();
        let ends = [format!("{directory}/"), format!("{directory}\"")];
        serde_json::to_string(config).is_ok_and(|text| ends.iter().any(|it| text.contains(it)))
    }

    fn contents(&self) -> String {
        match self.names.split_at(self.names.len().min(NAMES_SHOWN_MAX)) {
            ([], _) => "the mount is empty; check its source path".to_owned(),
            (shown, []) => format!("the mount has {shown:?}"),
            (shown, rest) => format!("the mount has {shown:?} and {} more", rest.len()),
        }
    }
}

/// Rejects a file whose `data_dir` leads away from a volume that has a node's data. The node would
/// start empty, and write outside the volume, where the records end with the container.
pub(super) fn check_volume_is_used(config: &NodeConfig) -> Result<(), ConfigError> {
    let (Some(volume), Some(Origin::File(file))) =
        (path_in(DATA_DIR_VARIABLE), config.origins.get("data_dir"))
    else {
        return Ok(());
    };
    if config.data_dir == volume {
        return Ok(());
    }

    if let Err(SuperblockError::Absent) = Superblock::open(&OsBootDisk::new(&volume, false)) {
        return Ok(());
    }
    Err(ConfigError::new(format!(
        "data_dir is {:?} (from {}), but the volume {} has a node's data; remove data_dir from the \
         file to use that data, or set HIGHWATER_DATA_DIR to leave it",
        config.data_dir,
        file.display(),
        volume.display()
    )))
}
