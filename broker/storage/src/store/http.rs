//! Sends the requests of the `object_store` crate with hyper and rustls. It follows no redirections and uses no proxy.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HeaderValue, USER_AGENT};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use millrace_client::net::Tls;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use rustls::crypto::aws_lc_rs::default_provider;
use tokio::time::timeout;

use super::{Failure, OBJECT_BYTES_MAX, REQUEST_TIMEOUT};
use crate::pieces::PIECE_BYTES;

/// An upload gets more time than [`REQUEST_TIMEOUT`], so that it succeeds at this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 256 << 10;
/// Amazon S3 closes a connection that is idle for 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// More than the uploads that a broker runs at a time, so that they do not keep connecting.
const IDLE_CONNECTIONS_MAX: usize = 48;

/// A pool of connections.
#[derive(Debug, Clone)]
pub(super) struct Http(Client<HttpsConnector<connect::HttpConnector>, Pieces>);

impl Http {
    /// Trusts the CAs of the operating system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. Blocks on the disk.
    pub(super) fn new() -> Result<Self, rustls::Error> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(Tls::system_certificates());
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let tls =
            tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        client.pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        Ok(Self(client.build(HttpsConnector::from((tcp, tls)))))
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, String> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("millrace"));
        let is_listing = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("list-type=2") || query.contains("comp=list"));
        let upload =
            Duration::from_secs((request.body().content_length() / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
        let request = request.map(|body| Pieces { body, rest: Bytes::new(), pause: None });
        let response = timeout(REQUEST_TIMEOUT + upload, self.0.request(request)).await;
        let response = response.map_err(|_| Failure::timeout().1)?.map_err(|error| root_cause(&error))?;
        let (head, mut body) = response.into_parts();
        let announced =
            head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        Failure::check_size(announced.unwrap_or(0)).map_err(|failure| failure.1)?;
        let mut bytes = BytesMut::with_capacity(announced.unwrap_or(0).min(OBJECT_BYTES_MAX / 16) as usize);
        while let Some(frame) =
            timeout(REQUEST_TIMEOUT, body.frame()).await.map_err(|_| Failure::timeout().1)?
        {
            bytes.extend_from_slice(
                &frame.map_err(|error| root_cause(&error))?.into_data().unwrap_or_default(),
            );
            Failure::check_size(bytes.len() as u64).map_err(|failure| failure.1)?;
        }
        // The crate takes any XML for an empty listing, after which a restore would start an empty cluster.
        let start = String::from_utf8_lossy(&bytes[..bytes.len().min(1000)]);
        if is_listing
            && head.status.is_success()
            && !["ListBucket", "EnumerationResults"].iter().any(|it| start.contains(it))
        {
            return Err("the server is not an object store, or the endpoint has a wrong path".to_owned());
        }
        Ok(HttpResponse::from_parts(head, Bytes::from(bytes).into()))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        self.exchange(request).await.map_err(|reason| {
            HttpError::new_boxed(
                HttpErrorKind::Unknown,
                format!("the request to {server} failed: {reason}").into(),
            )
        })
    }
}

/// The body of a request. The other tasks of the thread run after each piece that is encrypted and sent.
struct Pieces {
    body: HttpRequestBody,
    /// What is left of the last frame of `body`.
    rest: Bytes,
    pause: Option<BoxFuture<'static, ()>>,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
        }
        self.pause = None;
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                other => return Poll::Ready(other.and_then(Result::err).map(Ok)),
            }
        }
        let len = self.rest.len().min(PIECE_BYTES);
        let piece = self.rest.split_to(len);
        if !self.rest.is_empty() {
            self.pause = Some(Box::pin(tokio::task::yield_now()));
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.body.size_hint().exact().map(|len| len + self.rest.len() as u64);
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// The message of the innermost error.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// An error and its sources.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}
