//! The request about a mirror to the controller, and links that close themselves.

use std::rc::Rc;
use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::calls::{AnswerError, Call};
use highwater_client::driver::Link;
use highwater_meta::change::{ChangeError, Changed};
use highwater_meta::mirror::Step;
use highwater_wire::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use highwater_wire::{ApiKey, EncodeError};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// It names no topic, so a broker that does not know the tag changes nothing.
pub(crate) struct Request<'a>(pub &'a str, pub Step);

impl Call for Request<'_> {
    const API: ApiKey = ApiKey::CreateTopics;

    /// With the size of the response.
    type Answer = (Changed, usize);

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        CreateTopicsRequest {
            mirror: Some(&serde_json::to_vec(&(self.0, &self.1)).expect("it has no map")),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let result: Result<Changed, ChangeError> = serde_json::from_slice(
            CreateTopicsResponse::parse(version, body)?
                .mirrors
                .unwrap_or_default(),
        )
        .or(Err(ClientError::Usage(
            "this broker has no mirrors; they need a Highwater cluster".into(),
        )))?;
        let changed = result.map_err(|it| ClientError::Broker {
            subject: format!("mirror {}", self.0),
            code: it.code,
            detail: Some(it.message),
        })?;
        Ok((changed, body.len()))
    }
}

/// A dedicated link, which is closed when it is dropped.
pub(crate) struct OwnedLink(pub Rc<Link>);

impl Drop for OwnedLink {
    fn drop(&mut self) {
        self.0.close(ClientError::Ended);
    }
}
