//! Logins of browsers. They live in this node's memory, and keep no password.

use std::time::{Duration, Instant};

use axum::http::{HeaderMap, header};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use highwater_base::mutants::mutant;
use highwater_ops::NodeFacts;
use highwater_security::Secret;
use highwater_security::scram::Credential;

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Beyond these, a login ends the oldest session: of its user, or of all.
const PER_USER_MAX: usize = 32;
const SESSIONS_MAX: usize = 1024;

/// What each request checks again.
#[derive(Clone)]
pub(crate) enum Proof {
    /// The user's credential is still this one.
    Credential(Credential),
    Token(Secret),
    /// The provider still vouches for the person, who was active within `idle`.
    Grant {
        grant: crate::sso::SharedGrant,
        idle: Duration,
    },
}

#[derive(Clone)]
pub(crate) struct Session {
    cookie: Secret,
    began: Instant,
    active: Instant,
    pub user: String,
    pub proof: Proof,
}

#[derive(Default)]
pub(crate) struct Sessions(Vec<Session>);

#[derive(Clone, Copy)]
pub(crate) enum Cookie {
    Session,
    /// Of a login at the provider.
    Attempt,
}

impl Cookie {
    /// Browsers send a cookie to all ports of a host, which may have several nodes.
    fn name(self, facts: &NodeFacts) -> String {
        let kind = match self {
            Cookie::Session => "",
            Cookie::Attempt => "-sso",
        };
        format!("highwater-{}-{}{kind}=", facts.cluster_id, facts.node_id)
    }

    /// Returns the value of `Set-Cookie`.
    pub fn set(self, facts: &NodeFacts, value: &str, lifetime: Duration) -> String {
        let secure = if facts.security.tls.is_some() {
            "; Secure"
        } else {
            ""
        };
        format!(
            "{}{value}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
            self.name(facts),
            lifetime.as_secs()
        )
    }

    pub fn get<'a>(self, facts: &NodeFacts, headers: &'a HeaderMap) -> Option<&'a [u8]> {
        let name = self.name(facts);
        headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.as_bytes().split(|byte| *byte == b';'))
            .find_map(|it| it.trim_ascii().strip_prefix(name.as_bytes()))
    }
}

impl Sessions {
    /// Returns the value of `Set-Cookie`.
    pub fn begin(&mut self, facts: &NodeFacts, user: &str, proof: Proof) -> String {
        let own = Vec::from_iter((0..self.0.len()).filter(|at| self.0[*at].user == user));
        if own.len() >= PER_USER_MAX {
            self.0.remove(own[0]);
        } else if self.0.len() >= SESSIONS_MAX {
            self.0.remove(0);
        }
        let value = BASE64_URL_SAFE_NO_PAD.encode(Secret::random().expose());
        self.0.push(Session {
            cookie: Secret::new(&value[..]),
            began: Instant::now(),
            active: Instant::now(),
            user: user.into(),
            proof,
        });
        Cookie::Session.set(facts, &value, LIFETIME)
    }

    /// Pages poll by themselves, so they report how long ago the person was active.
    pub fn find(&mut self, facts: &NodeFacts, headers: &HeaderMap) -> Option<Session> {
        let is_idle = |it: &Session| match it.proof {
            Proof::Grant { idle, .. } => it.active.elapsed() >= idle,
            Proof::Credential(_) | Proof::Token(_) => false,
        };
        self.0
            .retain(|it| it.began.elapsed() < LIFETIME && (!is_idle(it) || mutant("I13")));
        let cookie = Secret::new(Cookie::Session.get(facts, headers)?);
        let session = self.0.iter_mut().find(|it| it.cookie == cookie)?;
        let idle_ms = headers
            .get("highwater-idle-ms")
            .and_then(|it| it.to_str().ok()?.parse().ok());
        session.active += session
            .active
            .elapsed()
            .saturating_sub(Duration::from_millis(idle_ms.unwrap_or(0)));
        Some(session.clone())
    }

    /// Returns the session that has ended.
    pub fn end(&mut self, facts: &NodeFacts, headers: &HeaderMap) -> Option<Session> {
        let ended = self.find(facts, headers)?;
        self.0.retain(|it| it.cookie != ended.cookie);
        Some(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_of_one_user_do_not_end_the_sessions_of_another() {
        let (mut sessions, facts) = (Sessions::default(), NodeFacts::default());
        let mut log_in = |user| {
            let cookie = sessions.begin(&facts, user, Proof::Token(Secret::default()));
            let cookies = format!("other=é; {cookie}").into_bytes();
            HeaderMap::from_iter([(header::COOKIE, cookies.try_into().unwrap())])
        };
        let (quiet, busy) = (log_in("quiet"), [(); SESSIONS_MAX].map(|()| log_in("busy")));
        assert_eq!(
            busy.iter()
                .filter_map(|it| sessions.find(&facts, it))
                .count(),
            PER_USER_MAX
        );
        assert_eq!(sessions.find(&facts, &quiet).unwrap().user, "quiet");
        sessions.end(&facts, &quiet);
        assert!(sessions.find(&facts, &quiet).is_none());
    }
}
