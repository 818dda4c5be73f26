//! A node's configuration file, and the kernel's lists of CPUs.

#![no_main]

use highwater_meta::config::{ConfigFile, NodeConfig};
use highwater_reactor::parse_cpu_list;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(file) = ConfigFile::decode("highwater.toml".into(), bytes) {
        let _ = NodeConfig::load(Some(&file), [], &[]);
    }
    let _ = parse_cpu_list(&String::from_utf8_lossy(bytes));
});
