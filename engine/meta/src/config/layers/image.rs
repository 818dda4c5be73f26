//! The defaults of the container image, which it passes as `HIGHWATER_IMAGE_*` variables.
//!
//! They rank below the file and every other source. Each also yields to the settings of other keys,
//! so that the image opens no port that the operator has closed.

use std::net::SocketAddr;

use serde_json::Value;

use super::{ConfigError, Layers, Origin, text_of};

/// Names the file that a node reads without `--config`.
pub const CONFIG_VARIABLE: &str = "HIGHWATER_IMAGE_CONFIG";
/// Names the image's volume.
pub const DATA_DIR_VARIABLE: &str = "HIGHWATER_IMAGE_DATA_DIR";

struct ImageDefault {
    variable: &'static str,
    key: &'static str,
    /// Whether the default fits the other settings, including those of earlier rows.
    applies: fn(&Layers) -> bool,
}

const DEFAULTS: [ImageDefault; 4] = [
    ImageDefault {
        variable: DATA_DIR_VARIABLE,
        key: "data_dir",
        applies: |_| true,
    },
    ImageDefault {
        variable: "HIGHWATER_IMAGE_LISTEN",
        key: "listen",
        applies: |layers| !layers.values.contains_key("listener"),
    },
    ImageDefault {
        variable: "HIGHWATER_IMAGE_ADVERTISED",
        key: "advertised",
        applies: |layers| layers.listens_everywhere() && !layers.is_member(),
    },
    ImageDefault {
        variable: "HIGHWATER_IMAGE_OPS_LISTEN",
        key: "ops_listen",
        applies: Layers::serves_other_hosts,
    },
];

/// Whether the image sets a variable of this name.
pub(super) fn is_variable(name: &str) -> bool {
    name == CONFIG_VARIABLE || DEFAULTS.iter().any(|it| it.variable == name)
}

fn is_loopback(address: &str) -> bool {
    let parsed = address.parse::<SocketAddr>();
    address.starts_with("localhost:") || parsed.is_ok_and(|it| it.ip().is_loopback())
}

impl Layers {
    /// Fills in the keys that no source has set.
    pub(super) fn put_image_defaults(&mut self) -> Result<(), ConfigError> {
        for default in &DEFAULTS {
            if let Some(value) = self.image_variables.remove(default.variable)
                && !self.origins.contains_key(default.key)
                && (default.applies)(self)
            {
                let origin = Origin::Variable(default.variable.to_owned());
                self.put(default.key, Value::String(value), &origin)?;
            }
        }
        Ok(())
    }

    /// Whether `listen` names no host that the node could advertise.
    fn listens_everywhere(&self) -> bool {
        let address = text_of(&self.values["listen"]).parse::<SocketAddr>();
        address.is_ok_and(|it| it.ip().is_unspecified())
    }

    fn is_member(&self) -> bool {
        let has_seeds = self.values["seeds"]
            .as_array()
            .is_some_and(|it| !it.is_empty());
        has_seeds || self.values["cluster_id"] != ""
    }

    /// Whether any listener for clients is bound to an address other than loopback.
    fn serves_other_hosts(&self) -> bool {
        let named = self.values.get("listener").and_then(Value::as_object);
        let named = named.into_iter().flat_map(|it| it.values());
        named
            .map(|listener| &listener["address"])
            .chain([&self.values["listen"]])
            .map(text_of)
            .any(|address| !address.is_empty() && !is_loopback(&address))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{ConfigFile, NodeConfig};

    const EVERYWHERE: &str = "0.0.0.0:9092";
    const OPS_EVERYWHERE: &str = "0.0.0.0:9644";
    const OPS_LOOPBACK: &str = "127.0.0.1:9644";

    fn in_image(text: &str) -> NodeConfig {
        let file = ConfigFile {
            path: "highwater.toml".into(),
            text: text.to_owned(),
        };
        let variables = [
            ("CONFIG", "highwater.toml"),
            ("DATA_DIR", "/volume"),
            ("LISTEN", EVERYWHERE),
            ("ADVERTISED", "127.0.0.1"),
            ("OPS_LISTEN", OPS_EVERYWHERE),
        ];
        let variables =
            variables.map(|(key, it)| (format!("HIGHWATER_IMAGE_{key}"), it.to_owned()));
        let config = NodeConfig::load(Some(&file), variables, &[]).expect(text);
        assert_eq!(config.unknown_variables, [""; 0]);
        config
    }

    #[test]
    fn the_image_fills_in_only_what_fits_the_file() {
        let listener = |address, protocol| {
            format!("[listener.OWN]\naddress = '{address}'\nprotocol = '{protocol}'")
        };
        let (secure, local) = (
            listener("0.0.0.0:9094", "SASL_PLAINTEXT"),
            listener("127.0.0.1:9094", "PLAINTEXT"),
        );
        for (text, expected) in [
            ("", [EVERYWHERE, "127.0.0.1", OPS_EVERYWHERE]),
            ("ops_listen = ''", [EVERYWHERE, "127.0.0.1", ""]),
            ("advertised = 'n1'", [EVERYWHERE, "n1", OPS_EVERYWHERE]),
            ("listen = 'n1:1'", ["n1:1", "", OPS_EVERYWHERE]),
            ("listen = '[::1]:1'", ["[::1]:1", "", OPS_LOOPBACK]),
            (
                "cluster_name = 'c'\nseeds = ['n1']",
                [EVERYWHERE, "", OPS_EVERYWHERE],
            ),
            (&secure, ["", "", OPS_EVERYWHERE]),
            (&local, ["", "", OPS_LOOPBACK]),
        ] {
            let config = in_image(text);
            let found = [config.listen, config.advertised, config.ops_listen];
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn the_file_may_name_another_volume() {
        assert_eq!(in_image("").data_dir.to_str(), Some("/volume"));
        let own = in_image("data_dir = '/own'");
        assert_eq!(own.data_dir.to_str(), Some("/own"));
    }
}
