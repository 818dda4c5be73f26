//! The users that have passwords.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::scram::{Credential, Hash, ITERATIONS};

/// The contents of `first_user_file`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub name: String,
    pub credentials: Vec<Credential>,
}

/// All users.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Users {
    /// The newest credential comes first.
    pub by_name: BTreeMap<String, Vec<Credential>>,
    /// Unknown users get salts from it, so that all nodes give the same ones.
    pub salt_secret: Option<Secret>,
    /// The first user was created, and is not created again.
    pub had_first: bool,
}

impl Users {
    /// Whether the cluster has never had a user. Only then does the first user's file count.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.salt_secret.is_none()
    }

    /// A user's credential. `None` selects the one that was set last.
    #[must_use]
    pub fn find<'a>(
        &'a self,
        name: &str,
        hash: Option<Hash>,
        first: Option<&'a User>,
    ) -> Option<&'a Credential> {
        let first = first.filter(|it| it.name == name && (self.is_new() || mutant("A04")));
        let credentials = self.by_name.get(name).or(first.map(|it| &it.credentials))?;
        credentials
            .iter()
            .find(|it| hash.is_none_or(|hash| it.hash == hash))
    }

    /// The same, but an unknown user gets a credential that no password matches.
    #[must_use]
    pub fn find_or_decoy(
        &self,
        name: &str,
        hash: Option<Hash>,
        first: Option<&User>,
    ) -> Credential {
        // It is computed for known users too, so that both take the same time. Our tools set SHA-512 last.
        let (found, hash) = (self.find(name, hash, first), hash.unwrap_or(Hash::Sha512));
        let salt = self
            .salt_secret
            .clone()
            .unwrap_or_default()
            .derive(&[&[hash as u8], name.as_bytes()].concat());
        let decoy = Credential {
            hash,
            iterations: *ITERATIONS.start(),
            salt: salt.expose().to_vec(),
            stored_key: Secret::default(),
            server_key: Secret::default(),
        };
        found.cloned().unwrap_or(decoy)
    }
}
