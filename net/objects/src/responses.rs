//! Every request of `object_store` passes through here: it is guarded, counted, and its response judged.

use std::fmt::Debug;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use highwater_tiering::host::Requests;
use hyper::body::Body;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::{Method, Request, Response, Uri};

use crate::failure::{Failure, Kind};
use crate::locked;

/// Carries out one exchange, and blocks meanwhile.
pub(crate) trait Transport: Debug + Send + Sync {
    fn exchange(&self, request: Request<Vec<Bytes>>) -> Result<Response<Vec<u8>>, Failure>;
}

/// The HTTP client of one bucket.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub transport: Arc<dyn Transport>,
    pub endpoint: Uri,
    pub requests: Arc<Mutex<Requests>>,
}

pub(crate) fn address_of(uri: &Uri) -> Option<IpAddr> {
    uri.host()?.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(uri: &Uri) -> bool {
    let top_level = uri.host().and_then(|host| host.rsplit('.').next());
    top_level.is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
        || address_of(uri).is_some_and(|it| it.is_loopback())
}

/// With a store on this machine, as in tests, no request leaves the machine, not even one for credentials.
pub(crate) fn permits(endpoint: &Uri, uri: &Uri) -> bool {
    !is_loopback(endpoint) || is_loopback(uri)
}

pub(crate) fn is_same_server(first: &Uri, second: &Uri) -> bool {
    let server = |uri: &Uri| {
        let default = if uri.scheme_str() == Some("https") {
            443
        } else {
            80
        };
        (
            uri.host().map(str::to_ascii_lowercase),
            uri.port_u16().unwrap_or(default),
        )
    };
    server(first) == server(second)
}

fn has_parameter(uri: &Uri, pair: &str) -> bool {
    uri.query()
        .unwrap_or_default()
        .split('&')
        .any(|it| it == pair)
}

impl Client {
    fn count(&self, method: &Method, uri: &Uri) {
        let is_listing = has_parameter(uri, "list-type=2") || has_parameter(uri, "comp=list");

        let mut requests = locked(&self.requests);
        match *method {
            _ if !is_same_server(uri, &self.endpoint) => requests.credentials += 1,
            _ if is_listing => requests.list += 1,
            Method::PUT => requests.put += 1,
            // Azure deletes by a batch.
            Method::DELETE | Method::POST => requests.delete += 1,
            _ => requests.get += 1,
        }
    }

    fn exchange(&self, request: Request<Vec<Bytes>>) -> Result<HttpResponse, Failure> {
        if !permits(&self.endpoint, request.uri()) {
            return Err(Failure::other(
                "tier_endpoint is on this machine, so no other host is asked for keys",
            ));
        }

        self.count(request.method(), request.uri());
        let uri = request.uri().clone();
        let mut failure = match self.transport.exchange(request) {
            Ok(response) if response.status().is_success() => {
                let batch = has_parameter(&uri, "comp=batch").then_some(&response.body()[..]);
                match batch.and_then(Failure::within_batch) {
                    Some(failure) => failure,
                    None => return Ok(response.map(Into::into)),
                }
            }
            Ok(response) => Failure::of_response(response.status().as_u16(), response.body()),
            Err(failure) => failure,
        };

        // A response of another service says nothing about the object.
        if !is_same_server(&uri, &self.endpoint) {
            let host = uri.host().unwrap_or_default();
            failure.text = format!("{host} has given no credentials: {}", failure.text);
            if failure.is_expected() || failure.kind == Kind::Archived {
                failure.kind = Kind::Other;
            }
        }
        locked(&self.requests).failed += u64::from(!failure.is_expected());
        Err(failure)
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, mut body) = request.into_parts();
        let frames = stream::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let parts = frames.map_ok(|frame| frame.into_data().unwrap_or_default());
        let request = Request::from_parts(head, parts.try_collect().await?);

        let client = self.clone();
        let exchanged = tokio::task::spawn_blocking(move || client.exchange(request)).await;
        exchanged
            .unwrap_or_else(|error| Err(Failure::other(error.to_string())))
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
