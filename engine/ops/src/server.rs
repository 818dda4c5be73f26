//! The thread and its HTTP server: connections, headers, time and memory are bounded.
//!
//! Whatever a client does to this port costs this thread time and the bounded memory below, and
//! costs the cores the questions of one request after another.

mod places;

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

use crate::api;
use crate::node::Node;
use places::{Places, Seat};

/// Connections served at once; one more takes the place of another (`places`).
const CONNECTIONS_MAX: usize = 64;
/// Bytes of a request's head: a token of the 64 KiB that SASL allows, and the other headers. Only the
/// console reads bodies.
const HEAD_BYTES_MAX: usize = 80 * 1024;
const HEADERS_MAX: usize = 64;
/// How long a request's head may take to arrive, an idle connection included.
const HEAD_WITHIN: Duration = Duration::from_secs(10);
/// How long a connection lives at most, whatever happens on it: a client that does not read loses
/// it.
const CONNECTION_WITHIN: Duration = Duration::from_secs(300);
/// Pause after a failed accept.
const BACK_OFF: Duration = Duration::from_millis(100);

/// Why there is no endpoint.
#[derive(Debug, thiserror::Error)]
pub enum OpsError {
    /// The address cannot be bound.
    #[error(
        "ops_listen: cannot listen on {address}: {error}; choose another address, port 0 for any \
         free one, or \"\" to do without metrics and health checks"
    )]
    Listen {
        address: SocketAddr,
        error: io::Error,
    },
    /// The thread or its event loop cannot be started.
    #[error("the operations thread cannot be started: {0}")]
    Thread(io::Error),
}

/// The endpoint while it runs; dropping it ends the thread.
pub struct Endpoint {
    address: SocketAddr,
    node: Arc<Node>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Endpoint {
    /// Binds the address and serves. Until [`Node::serves`] is called the node is not ready.
    ///
    /// # Errors
    /// An address that cannot be bound, or no thread.
    pub fn start(address: SocketAddr, node: Arc<Node>) -> Result<Endpoint, OpsError> {
        let listen = |error| OpsError::Listen { address, error };
        let listener = TcpListener::bind(address).map_err(listen)?;
        listener.set_nonblocking(true).map_err(listen)?;
        let bound = listener.local_addr().map_err(listen)?;

        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()
            .map_err(OpsError::Thread)?;
        let served = Arc::clone(&node);
        let thread = std::thread::Builder::new()
            .name("ops".to_owned())
            .spawn(move || {
                runtime.block_on(async move {
                    tokio::select! {
                        () = accept(listener, served) => {}
                        _ = stopped => {}
                    }
                });
            })
            .map_err(OpsError::Thread)?;
        Ok(Endpoint {
            address: bound,
            node,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// The address it is bound to.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.node.stops();
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn accept(listener: TcpListener, node: Arc<Node>) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "the operations endpoint cannot accept");
            return;
        }
    };
    let mut places = Places::new(CONNECTIONS_MAX);
    let (tls, router) = (node.facts.security.tls.clone(), api::router(node));
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let (router, seat) = (router.clone(), places.take());
                match &tls {
                    Some(keys) => tokio::spawn(serve_tls(
                        stream,
                        keys.current().server.clone().into(),
                        from.ip(),
                        router,
                        seat,
                    )),
                    None => tokio::spawn(serve(stream, from.ip(), router, seat)),
                };
            }
            Err(error) => {
                tracing::warn!(%error, "accepting on the operations endpoint pauses");
                tokio::time::sleep(BACK_OFF).await;
            }
        }
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    from: IpAddr,
    router: axum::Router,
    seat: Seat,
) {
    let answer = TowerToHyperService::new(router);
    let place = Arc::clone(&seat.place);
    let service = service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(from);
        seat.is_busy();
        let (answer, seat) = (answer.call(request), seat.clone());
        async move {
            let answered = answer.await;
            seat.is_idle();
            answered
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_WITHIN)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        ended = connection => match ended {
            Ok(()) => {}
            Err(error) => tracing::debug!(%error, "an operations connection failed"),
        },
        () = place.has_to_go.notified() => {
            tracing::info!("closed an operations connection to admit another");
        }
        () = tokio::time::sleep(CONNECTION_WITHIN) => {
            tracing::debug!("an operations connection took too long");
        }
    }
}

async fn serve_tls(
    stream: TcpStream,
    tls: TlsAcceptor,
    from: IpAddr,
    router: axum::Router,
    seat: Seat,
) {
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(HEAD_WITHIN, tls.accept(stream)) => accepted,
        () = seat.place.has_to_go.notified() => return,
    };
    match accepted.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => serve(stream, from, router, seat).await,
        Err(error) => tracing::debug!(%error, "a TLS handshake on the operations endpoint failed"),
    }
}
#[cfg(test)]
mod tests;
