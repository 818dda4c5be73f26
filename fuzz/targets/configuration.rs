//! A node's configuration file.

#![no_main]

use highwater_meta::config::{ConfigFile, NodeConfig};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(file) = ConfigFile::decode("highwater.toml".into(), bytes.to_vec()) {
        let _ = NodeConfig::load(Some(&file), [], &[]);
    }
});
