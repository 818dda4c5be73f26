//! The token that a console without a login wants before it shows records or makes changes.
//!
//! The token proves that its holder can read the node's output or its data directory, which a stranger at
//! the end of a tunnel cannot. Each start has a new one, so old logs and backups hold no valid token. It is
//! no setting, and so appears in no list of settings, no process argument and no variable.

use std::fs;
use std::path::PathBuf;

use highwater_meta::config::NodeConfig;
use highwater_security::Secret;

/// In the data directory, while the node runs.
pub(crate) const FILE: &str = "console-token";
const TOKEN_BYTES: usize = 16;

/// This start's token. Dropping it removes its file.
pub(crate) struct ConsoleToken {
    text: String,
    file: PathBuf,
}

impl ConsoleToken {
    /// `None` if the console always needs a login, or never shows records.
    pub fn create(config: &NodeConfig) -> Option<ConsoleToken> {
        // A killed node leaves its file. A new one also gets the private mode, whatever the old one had.
        let file = config.data_dir.join(FILE);
        let _ = fs::remove_file(&file);

        let shows_records = !matches!(&config.ops_console[..], "off" | "describe");
        if config.ops_listen.is_empty() || !shows_records || config.has_logins() {
            return None;
        }

        // A node has to start on a full disk, and its output has the token too.
        let text = hex::encode(&Secret::random().expose()[..TOKEN_BYTES]);
        if let Err(error) = fs::write(&file, format!("{text}\n")) {
            tracing::warn!(file = %file.display(), %error,
                "cannot save the console's token; take it from the URL on standard output");
        }
        Some(ConsoleToken { text, file })
    }

    pub fn secret(&self) -> Secret {
        Secret::new(&self.text[..])
    }

    /// The end of the console's URL. Browsers send a fragment to no server, proxy or other site.
    pub fn fragment(&self) -> String {
        format!("#token={}", self.text)
    }
}

impl Drop for ConsoleToken {
    fn drop(&mut self) {
        // The token is invalid from now on, so a file that stays does no harm.
        let _ = fs::remove_file(&self.file);
    }
}
