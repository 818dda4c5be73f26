//! A client's properties file in any dialect, and a list of brokers.

#![no_main]

use highwater_client::address::Address;
use highwater_client::config::{Config, Role, Source};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    for role in [Role::Admin, Role::Producer, Role::Consumer] {
        if let Ok(mut source) = Source::parse("fuzz", bytes, role) {
            // With TLS it would open the files that the input names.
            source.remove("security.protocol");
            let _ = Config::new(role).apply(&[source.warning_of_unknown_keys()]);
        }
    }
    for address in Address::parse_brokers(&String::from_utf8_lossy(bytes)).unwrap_or_default() {
        let again = Address::parse(&address.to_string(), 1).expect("it was displayed");
        assert_eq!((again.host, again.port), (address.host, address.port));
    }
});
