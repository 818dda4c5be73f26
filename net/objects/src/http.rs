//! Blocking HTTP without redirects. A transfer may take any time, as long as it makes progress.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use ureq::http::{HeaderValue, Method, Request, Response, Uri, header};
use ureq::tls::TlsConfig;
use ureq::{Agent, Proxy, SendBody};

use crate::failure::{Failure, Kind};
use crate::responses::{Transport, is_same_server};
use crate::threads::REQUESTS_MAX;
use crate::uploads::{BULK_BYTES, Pace};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time without a byte in either direction.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for an upload. Sockets and proxies buffer megabytes of it, whose progress nobody reports.
const UPLOAD_STALL_TIMEOUT: Duration = Duration::from_secs(120);
const RESPONSE_BYTES_MAX: u64 = 1 << 30;
/// A body of this size waits a round trip for the store's consent. Sockets buffer smaller ones.
const AWAITING_BYTES_MIN: usize = 256 << 10;

/// The way to a store.
#[derive(Debug)]
pub(crate) struct Route {
    pub endpoint: Uri,
    pub proxy: Option<Proxy>,
    pub pace: Option<Arc<Pace>>,
}

#[derive(Debug)]
pub(crate) struct Http {
    route: Route,
    ordinary: Agent,
    uploading: Agent,
    /// For metadata services, which only this machine reaches, and whose keys a proxy must not see.
    direct: Agent,
}

struct Parts {
    parts: VecDeque<Bytes>,
    pace: Option<Arc<Pace>>,
}

impl Read for Parts {
    #[expect(
        clippy::disallowed_methods,
        reason = "the request has this thread to itself"
    )]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.parts.pop_front_if(|part| part.is_empty()).is_some() {}
        let Some(part) = self.parts.front_mut() else {
            return Ok(0);
        };

        let mut len = part.len().min(into.len());
        if let Some(pace) = &self.pace {
            len = len.min(pace.slice_bytes());
            std::thread::sleep(pace.reserve(len));
        }
        part.copy_to_slice(&mut into[..len]);
        Ok(len)
    }
}

impl Http {
    pub fn new(route: Route, tls: TlsConfig) -> Http {
        let agent = |proxy, stall_timeout, idle_max| -> Agent {
            Agent::config_builder()
                .proxy(proxy)
                .max_redirects(0)
                .http_status_as_error(false)
                .tls_config(tls.clone())
                .max_idle_connections(idle_max)
                .max_idle_connections_per_host(idle_max)
                .timeout_connect(Some(CONNECT_TIMEOUT))
                .timeout_per_read(Some(stall_timeout))
                .timeout_per_write(Some(stall_timeout))
                .build()
                .into()
        };
        Http {
            ordinary: agent(route.proxy.clone(), STALL_TIMEOUT, REQUESTS_MAX * 3 / 4),
            uploading: agent(route.proxy.clone(), UPLOAD_STALL_TIMEOUT, REQUESTS_MAX / 4),
            direct: agent(None, STALL_TIMEOUT, 0),
            route,
        }
    }

    fn agent(&self, uri: &Uri, body_bytes: usize) -> &Agent {
        if uri.scheme_str() == Some("http") && !is_same_server(uri, &self.route.endpoint) {
            &self.direct
        } else if body_bytes >= BULK_BYTES {
            &self.uploading
        } else {
            &self.ordinary
        }
    }

    fn run(&self, mut request: Request<Vec<Bytes>>) -> Result<Response<Vec<u8>>, ureq::Error> {
        let len: usize = request.body().iter().map(Bytes::len).sum();
        let agent = self.agent(request.uri(), len);
        let response = if [Method::PUT, Method::POST].contains(request.method()) {
            request
                .headers_mut()
                .insert(header::CONTENT_LENGTH, len.into());
            // A store that rejects the headers may close the connection, and a failed write of the
            // body would hide its response.
            if len >= AWAITING_BYTES_MIN {
                let expectation = HeaderValue::from_static("100-continue");
                request.headers_mut().insert(header::EXPECT, expectation);
            }

            let pace = self.route.pace.clone();
            let request = request.map(|parts| Parts {
                parts: parts.into(),
                pace,
            });
            agent.run(request.map(SendBody::from_owned_reader))
        } else {
            agent.run(request.map(drop))
        };

        let (head, body) = response?.into_parts();
        let expected = body.content_length().unwrap_or(0).min(RESPONSE_BYTES_MAX);
        let mut bytes = Vec::with_capacity(expected as usize);
        body.into_with_config()
            .limit(RESPONSE_BYTES_MAX)
            .reader()
            .read_to_end(&mut bytes)?;
        Ok(Response::from_parts(head, bytes))
    }
}

fn kind_of(error: &ureq::Error) -> Kind {
    match error {
        ureq::Error::Timeout(_) => Kind::Stalled,
        ureq::Error::Io(error) => match error.kind() {
            ErrorKind::TimedOut => Kind::Stalled,
            ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::ConnectionReset
            | ErrorKind::UnexpectedEof => Kind::Interrupted,
            _ => Kind::Other,
        },
        _ => Kind::Other,
    }
}

impl Transport for Http {
    fn exchange(&self, request: Request<Vec<Bytes>>) -> Result<Response<Vec<u8>>, Failure> {
        let uri = request.uri().clone();
        self.run(request).map_err(|error| {
            let is_proxied = self.agent(&uri, 0).config().proxy().is_some();
            let way = if is_proxied {
                " through tier_proxy"
            } else {
                ""
            };
            let host = uri.host().unwrap_or_default();
            Failure {
                kind: kind_of(&error),
                text: format!("no response from {host}{way}: {error}"),
            }
        })
    }
}
