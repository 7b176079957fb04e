//! Recognises the requests of reverse proxies and sidecars. They connect from this machine, but their clients can be anywhere.

use axum::extract::Request;
use axum::http::header::{CONNECTION, VIA};
use axum::http::{HeaderMap, HeaderValue, Version};

/// How the names of the headers that proxies add begin. The last two are those of Envoy and Linkerd.
const HEADERS: [&str; 6] = ["forwarded", "via", "x-forwarded-", "x-real-ip", "x-envoy-", "l5d-"];

/// Adds `Via` for nginx, whose plain `proxy_pass` replaces `Host` and adds no such header. It sends `Connection: close` with
/// HTTP/1.0, which browsers and libraries do not.
pub(super) async fn mark(mut request: Request) -> Request {
    if request.version() == Version::HTTP_10
        && request.headers().get(CONNECTION).is_some_and(|value| value == "close")
    {
        request.headers_mut().append(VIA, HeaderValue::from_static("1.0 proxy"));
    }
    request
}

pub(super) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| HEADERS.iter().any(|start| name.as_str().starts_with(start)))
}

/// Whether a proxy says that its client has used TLS. A client that forges this exposes only its own password.
pub(super) fn has_tls(headers: &HeaderMap) -> bool {
    headers.get("x-forwarded-proto").is_some_and(|protocol| protocol == "https")
}
