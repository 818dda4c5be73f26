//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::ErrorCode;
use highwater_meta::change::SecurityChange;
use highwater_meta::{Change, ChangeError, ChangeOutcome};
use highwater_security::Secret;
use highwater_security::scram::{Credential, Hash};
use highwater_security::users::User;
use highwater_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlteredUser,
    CredentialUpsertion,
};
use highwater_wire::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribedUser,
};
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::long_responses::{Rows, Slice};
use crate::shard::handlers::as_answer;

/// The users of one slice, and the size of a row.
const SLICE_USERS: usize = 256;
const ROW_BYTES: usize = 48;

/// The rest of a listing of all users.
struct UserRows {
    /// `None` after the last slice.
    from: Option<String>,
}

pub(super) fn handle_describe(
    cx: &mut Context<'_>,
    _: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(DescribeUserScramCredentialsRequest::parse)?;
    if decoded.users.is_none_or(|it| it.is_empty()) {
        let rows = Box::new(UserRows {
            from: Some(String::new()),
        });
        let bytes = cx.core.image.security.users.by_name.len() * ROW_BYTES;
        cx.long_responses
            .begin(cx.core, arrived.request, rows, bytes);
        return Ok(());
    }

    cx.core.respond(&arrived.request, cx.out, |core, bytes| {
        encode_described(core, arrived.request.version, &decoded, bytes)
    });
    Ok(())
}

/// The first user can log in as soon as a new node is ready, and so is listed before it is stored.
fn unstored_first_user(core: &Core) -> Option<(&String, &Vec<Credential>)> {
    let user = core.node.security.first_user.as_ref()?;
    let is_unstored = core.image.security.users.is_new();
    is_unstored.then_some((&user.name, &user.credentials))
}

fn infos_of(credentials: &[Credential]) -> Vec<CredentialInfo> {
    Hash::ALL
        .iter()
        .filter_map(|hash| credentials.iter().find(|it| it.hash == *hash))
        .map(|it| CredentialInfo {
            mechanism: it.hash as i8,
            iterations: it.iterations as i32,
        })
        .collect()
}

impl Rows for UserRows {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let from = self.from.take().expect("no slice follows the last");
        let users = core.image.security.users.by_name.range(from..);
        let mut rest = unstored_first_user(core).into_iter().chain(users);

        let mut slice = Slice::default();
        for (user, credentials) in rest.by_ref().take(SLICE_USERS) {
            let infos = infos_of(credentials);
            let row = DescribedUser {
                user,
                error_code: ErrorCode::None.code(),
                error_message: None,
                credential_infos: Array::from(&infos),
            };
            slice.push(request, &row)?;
        }

        self.from = rest.next().map(|it| it.0.clone());
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.from.is_none()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let results = vec![DescribedUser::default(); count];
        let response = DescribeUserScramCredentialsResponse {
            results: Array::from(&results),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

fn encode_described(
    core: &Core,
    version: i16,
    decoded: &DescribeUserScramCredentialsRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let (users, mut is_repeated) = (&core.image.security.users.by_name, BTreeMap::new());
    for user in decoded.users.unwrap_or_default() {
        is_repeated.insert(user.name, is_repeated.contains_key(user.name));
    }
    let find = |name: &str| {
        let first = unstored_first_user(core).filter(|it| it.0 == name);
        users.get(name).or(first.map(|it| it.1))
    };
    let rows = Vec::from_iter(
        is_repeated
            .iter()
            .map(|(name, is_repeated)| match find(name) {
                _ if *is_repeated => (ErrorCode::DuplicateResource, Vec::new()),
                None => (ErrorCode::ResourceNotFound, Vec::new()),
                Some(all) => (ErrorCode::None, infos_of(all)),
            }),
    );
    let results =
        Vec::from_iter(
            is_repeated
                .keys()
                .zip(&rows)
                .map(|(user, (code, infos))| DescribedUser {
                    user,
                    error_code: code.code(),
                    error_message: (*code != ErrorCode::None).then(|| code.message()),
                    credential_infos: infos.into(),
                }),
        );
    DescribeUserScramCredentialsResponse {
        results: Array::from(&results),
        ..Default::default()
    }
    .encode(version, bytes)
}

/// The mechanisms to delete, and the credentials to store.
type Alterations<'a> = (Vec<i8>, Vec<CredentialUpsertion<'a>>);

fn by_user<'a>(
    decoded: &AlterUserScramCredentialsRequest<'a>,
) -> BTreeMap<&'a str, Alterations<'a>> {
    let mut users = BTreeMap::<_, Alterations<'a>>::new();
    decoded
        .deletions
        .iter()
        .for_each(|it| users.entry(it.name).or_default().0.push(it.mechanism));
    decoded
        .upsertions
        .iter()
        .for_each(|it| users.entry(it.name).or_default().1.push(it));
    users
}

/// The salted password, which is enough to log in, goes no further than this.
fn entry_of(
    name: &str,
    (deleted, stored): &Alterations<'_>,
    random: &Secret,
) -> Result<SecurityChange, ChangeError> {
    let codes = deleted
        .iter()
        .copied()
        .chain(stored.iter().map(|it| it.mechanism));
    let unknown = || {
        ChangeError::new(
            ErrorCode::UnsupportedSaslMechanism,
            "the mechanism must be 1 (SCRAM-SHA-256) or 2 (SCRAM-SHA-512)",
        )
    };
    let hashes = Option::<Vec<_>>::from_iter(codes.map(Hash::from_code)).ok_or_else(unknown)?;
    if BTreeSet::from_iter(&hashes).len() < hashes.len()
        || !deleted.is_empty() && !stored.is_empty()
    {
        return Err(ChangeError::new(
            ErrorCode::DuplicateResource,
            "one request either stores or deletes a user's credentials, each once",
        ));
    }
    if stored.is_empty() {
        return Ok(SecurityChange::DeleteCredentials {
            user: name.to_owned(),
            hashes,
        });
    }
    let credentials =
        hashes
            .into_iter()
            .zip(stored)
            .map(|(hash, it)| match it.salted_password.len() {
                bytes if bytes == hash.bytes() => Ok(Credential::new(
                    hash,
                    &Secret::new(it.salted_password),
                    it.salt,
                    it.iterations.max(0) as u32,
                )),
                bytes => Err(ChangeError::new(
                    ErrorCode::UnacceptableCredential,
                    format!(
                        "the salted password has {bytes} bytes; allowed is {}",
                        hash.bytes()
                    ),
                )),
            });
    let user = User {
        name: name.to_owned(),
        credentials: credentials.collect::<Result<_, _>>()?,
    };
    Ok(SecurityChange::SetUser {
        user,
        is_first: false,
        random: random.clone(),
    })
}

pub(super) fn handle_alter(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(AlterUserScramCredentialsRequest::parse)?;
    let random = owners.logins.nonces.generate();
    // Nothing is hashed for a client without the right. The audit log needs only the name.
    let is_permitted = cx.core.access(&arrived.request).to_cluster().is_ok();
    let entries = by_user(&decoded)
        .iter()
        .map(
            |(name, alterations)| match is_permitted || alterations.1.is_empty() {
                true => {
                    entry_of(name, alterations, &random).unwrap_or_else(SecurityChange::Invalid)
                }
                false => SecurityChange::SetUser {
                    user: User {
                        name: (*name).to_owned(),
                        credentials: Vec::new(),
                    },
                    is_first: false,
                    random: Secret::default(),
                },
            },
        )
        .collect();
    owners.request_change(
        cx,
        arrived,
        encode_altered,
        Change::Security {
            entries,
            validate_only: false,
        },
        None,
    );
    Ok(())
}

fn encode_altered(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let users = by_user(&to.held.decode(AlterUserScramCredentialsRequest::parse));
    let results = Vec::from_iter(users.keys().zip(outcome.iter().map(as_answer)).map(
        |(user, (error_code, error_message))| AlteredUser {
            user,
            error_code,
            error_message,
        },
    ));
    AlterUserScramCredentialsResponse {
        results: Array::from(&results),
        ..Default::default()
    }
    .encode(to.version, to.bytes)
}

#[cfg(test)]
mod tests {
    use highwater_wire::ApiKey;
    use highwater_wire::describe_user_scram_credentials::UserName;

    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn the_first_user_is_described_before_it_is_stored() {
        let mut node = TestNode::new(1, &[]);
        let users = &node.shard(0).core.image.security.users;
        let credential = users.find_or_decoy("admin", None, None);
        let security = std::sync::Arc::make_mut(&mut node.shard(0).core.node.security);
        security.first_user = Some(User {
            name: "admin".into(),
            credentials: vec![credential],
        });

        let (api, client) = (ApiKey::DescribeUserScramCredentials, node.connect(0));
        for names in [&[][..], &[UserName { name: "admin" }]] {
            let request = DescribeUserScramCredentialsRequest {
                users: Some(names.into()),
            };
            let mut body = Vec::new();
            request.encode(0, &mut body).unwrap();
            node.request(0, client, api, 0, &body);
            node.settle();

            let body = node.answers(0, client, api, 0).remove(0);
            let response = DescribeUserScramCredentialsResponse::parse(0, &body).unwrap();
            let rows = response.results.iter().map(|it| (it.user, it.error_code));
            assert_eq!(Vec::from_iter(rows), [("admin", 0)]);
        }
        assert!(node.shard(0).core.image.security.users.is_new());
    }
}
