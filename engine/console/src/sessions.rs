//! Logins of browsers. They live in this node's memory, and keep no password.

use std::time::{Duration, Instant};

use axum::http::{HeaderMap, header};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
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
}

#[derive(Clone)]
pub(crate) struct Session {
    cookie: Secret,
    began: Instant,
    pub user: String,
    pub proof: Proof,
}

#[derive(Default)]
pub(crate) struct Sessions(Vec<Session>);

/// Browsers send a cookie to all ports of a host, which may have several nodes.
fn name(facts: &NodeFacts) -> String {
    format!("highwater-{}-{}=", facts.cluster_id, facts.node_id)
}

fn set_cookie(facts: &NodeFacts, value: &str, lifetime: Duration) -> String {
    let secure = if facts.security.tls.is_some() {
        "; Secure"
    } else {
        ""
    };
    format!(
        "{}{value}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
        name(facts),
        lifetime.as_secs()
    )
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
            user: user.into(),
            proof,
        });
        set_cookie(facts, &value, LIFETIME)
    }

    pub fn find(&self, facts: &NodeFacts, headers: &HeaderMap) -> Option<Session> {
        let name = name(facts);
        let mut cookies = headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.as_bytes().split(|byte| *byte == b';'));
        let cookie =
            Secret::new(cookies.find_map(|it| it.trim_ascii().strip_prefix(name.as_bytes()))?);
        self.0
            .iter()
            .find(|it| it.cookie == cookie && it.began.elapsed() < LIFETIME)
            .cloned()
    }

    /// Returns the value of `Set-Cookie`.
    pub fn end(&mut self, facts: &NodeFacts, headers: &HeaderMap) -> String {
        if let Some(ended) = self.find(facts, headers) {
            self.0.retain(|it| it.cookie != ended.cookie);
        }
        set_cookie(facts, "", Duration::ZERO)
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
            HeaderMap::from_iter([(
                header::COOKIE,
                format!("other=é; {cookie}").parse().unwrap(),
            )])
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
