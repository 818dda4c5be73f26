//! Lists users, and stores and deletes their SCRAM credentials.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_security::{Hash, Secret};
use highwater_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, CredentialDeletion,
    CredentialUpsertion,
};
use highwater_wire::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::ClientError;
use crate::calls::{AnswerError, Call};

/// All users, with the hash and the iterations of each credential.
#[derive(Clone, Debug)]
pub struct ListUsers;

impl Call for ListUsers {
    const API: ApiKey = ApiKey::DescribeUserScramCredentials;
    type Answer = BTreeMap<String, Vec<(Hash, i32)>>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeUserScramCredentialsRequest::default().encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeUserScramCredentialsResponse::parse(version, body)?;
        ClientError::check("users", response.error_code, response.error_message)?;
        Ok(response
            .results
            .iter()
            .map(|user| {
                (
                    user.user.to_owned(),
                    user.credential_infos
                        .iter()
                        .filter_map(|it| Some((Hash::from_code(it.mechanism)?, it.iterations)))
                        .collect(),
                )
            })
            .collect())
    }
}

/// Creates a user, or replaces its credential for one hash. Kafka takes one per request.
#[derive(Clone, Debug)]
pub struct SetCredential {
    user: String,
    hash: Hash,
    iterations: u32,
    salt: Secret,
    salted: Secret,
}

impl Call for SetCredential {
    const API: ApiKey = ApiKey::AlterUserScramCredentials;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let upsertions = [CredentialUpsertion {
            name: &self.user,
            mechanism: self.hash as i8,
            iterations: self.iterations as i32,
            salt: self.salt.expose(),
            salted_password: self.salted.expose(),
        }];
        AlterUserScramCredentialsRequest {
            upsertions: Array::from(&upsertions),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        decode_altered(version, body)
    }
}

#[cfg(feature = "scram")]
impl SetCredential {
    /// Hashes the password with a random salt. Brokers take 4096 to 16384 iterations.
    #[must_use]
    pub fn new(user: &str, hash: Hash, password: &Secret, iterations: u32) -> SetCredential {
        let salt = Secret::random();
        SetCredential {
            user: user.to_owned(),
            hash,
            iterations,
            salted: hash.salt_password(password, salt.expose(), iterations),
            salt,
        }
    }
}

/// Deletes one credential. A user without any is gone.
#[derive(Clone, Debug)]
pub struct DeleteCredential {
    pub user: String,
    pub hash: Hash,
}

impl Call for DeleteCredential {
    const API: ApiKey = ApiKey::AlterUserScramCredentials;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let deletions = [CredentialDeletion {
            name: &self.user,
            mechanism: self.hash as i8,
        }];
        AlterUserScramCredentialsRequest {
            deletions: Array::from(&deletions),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        decode_altered(version, body)
    }

    fn found_done(&self, code: ErrorCode) -> Option<()> {
        (code == ErrorCode::ResourceNotFound).then_some(())
    }
}

fn decode_altered(version: i16, body: &[u8]) -> Result<(), AnswerError> {
    let response = AlterUserScramCredentialsResponse::parse(version, body)?;
    response.results.iter().try_for_each(|it| {
        ClientError::check(
            &format!("user {:?}", it.user),
            it.error_code,
            it.error_message,
        )
    })?;
    Ok(())
}
