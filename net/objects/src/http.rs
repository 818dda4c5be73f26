//! HTTP for `object_store`, without redirects, proxies or retries.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::{TryStreamExt, stream};
use hyper::body::Body;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::{Method, Request, Uri, header};
use ureq::tls::TlsConfig;
use ureq::{Agent, SendBody};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For the response to begin. A body gets [`BODY_TIMEOUT`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
const IDLE_CONNECTIONS_MAX: usize = 64;
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

fn is_loopback(uri: &Uri) -> bool {
    uri.host().is_some_and(|it| {
        it == "localhost"
            || it
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|it: IpAddr| it.is_loopback())
    })
}

/// With a store on this machine, as in tests, no request leaves the machine, not even one for credentials.
pub(crate) fn permits(endpoint: &Uri, uri: &Uri) -> bool {
    !is_loopback(endpoint) || is_loopback(uri)
}

/// Reduces the body of an error to its code. The rest may repeat the key's id and the session token.
pub(crate) fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    code.chars()
        .take_while(char::is_ascii_alphanumeric)
        .take(64)
        .collect()
}

/// Each request blocks a thread of tokio's pool.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    agent: Agent,
    endpoint: Uri,
}

struct Parts(VecDeque<Bytes>);

impl Read for Parts {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|it| it.is_empty()).is_some() {}
        self.0
            .front_mut()
            .map_or(Ok(0), |it| it.reader().read(into))
    }
}

impl Http {
    pub fn new(endpoint: &Uri, tls: TlsConfig) -> Http {
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .tls_config(tls)
            .max_idle_connections(IDLE_CONNECTIONS_MAX)
            .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_send_body(Some(BODY_TIMEOUT))
            .timeout_recv_response(Some(RESPONSE_TIMEOUT))
            .timeout_recv_body(Some(BODY_TIMEOUT));
        Http {
            agent: config.build().into(),
            endpoint: endpoint.clone(),
        }
    }

    fn exchange(&self, mut request: Request<Parts>) -> Result<HttpResponse, ureq::Error> {
        if !permits(&self.endpoint, request.uri()) {
            return Err(io::Error::other(
                "tier_endpoint is on this machine, so no other host is asked for keys",
            )
            .into());
        }
        let response = if [Method::PUT, Method::POST].contains(request.method()) {
            let len: usize = request.body().0.iter().map(Bytes::len).sum();
            request
                .headers_mut()
                .insert(header::CONTENT_LENGTH, len.into());
            self.agent.run(request.map(SendBody::from_owned_reader))
        } else {
            self.agent.run(request.map(drop))
        };
        let (head, body) = response?.into_parts();
        let mut bytes =
            Vec::with_capacity(body.content_length().unwrap_or(0).min(RESPONSE_BYTES_MAX) as usize);
        body.into_with_config()
            .limit(RESPONSE_BYTES_MAX)
            .reader()
            .read_to_end(&mut bytes)?;
        if !head.status.is_success() {
            let code = error_code(&bytes);
            // `object_store` would take these for a missing object, and for one that exists.
            if ["NoSuchBucket", "ConditionalRequestConflict"].contains(&&code[..]) {
                return Err(io::Error::other(code).into());
            }
            bytes = code.into_bytes();
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, mut body) = request.into_parts();
        let frames = stream::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx));
        let parts = Parts(
            frames
                .map_ok(|it| it.into_data().unwrap_or_default())
                .try_collect()
                .await?,
        );
        let http = self.clone();
        let exchanged =
            tokio::task::spawn_blocking(move || http.exchange(Request::from_parts(head, parts)))
                .await;
        exchanged
            .unwrap_or_else(|it| Err(io::Error::other(it).into()))
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
