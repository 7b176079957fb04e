//! What happens before and after every route: websites are refused, the sender logs in, the body is read within its limits, and
//! large bodies and responses reserve their memory in `queued.max.request.bytes`.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::header::{
    ACCEPT_LANGUAGE, AUTHORIZATION, CONTENT_ENCODING, EXPECT, ORIGIN, RETRY_AFTER, USER_AGENT,
    WWW_AUTHENTICATE,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::StreamExt as _;
use millrace_network::{BudgetPart, HttpClient, LoginError};
use millrace_runtime::blocking::measure;
use millrace_service::Sender;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::error::ApiError;
use super::{Api, DESCRIPTION_PATH};
use crate::Client;

pub(super) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Smaller bodies and responses reserve no memory, so that acknowledgements continue while others use up the budget.
const UNRESERVED_BYTES_MAX: usize = 64 * 1024;
/// The records of a body are in memory as JSON, decoded, and as batches.
const BODY_COPIES: usize = 3;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
const BUDGET_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the body of a refused request is read. Many clients see the response only after they have sent all of it.
const DISCARD_MAX: Duration = Duration::from_secs(5);

pub(super) async fn check(
    State(api): State<Api>,
    Extension(client): Extension<Arc<HttpClient>>,
    request: Request,
    next: Next,
) -> Response {
    // On the heap, so that the requests that wait for jobs stay small.
    let Admitted { request, sender, revoked, memory } = match Box::pin(admit(&api, &client, request)).await {
        Ok(admitted) => admitted,
        Err(error) => return refuse(&client, error),
    };
    let meter = sender.as_ref().and_then(|sender| sender.principal.meter.as_deref());
    let mut running = Box::pin(next.run(request));
    let metered = poll_fn(|context| {
        let Some(meter) = meter else { return running.as_mut().poll(context) };
        let (result, busy) = measure(|| running.as_mut().poll(context));
        meter.add_busy(busy);
        result
    });
    let mut response = match until_revoked(revoked.as_ref(), metered).await {
        Ok(response) => response,
        Err(error) => return refuse(&client, error),
    };
    drop(memory);
    if let Some(sender) = sender.filter(|_| response.status() == StatusCode::TOO_MANY_REQUESTS) {
        response.headers_mut().insert(RETRY_AFTER, sender.throttle_time().as_secs().saturating_add(1).into());
    }
    // The route's part of a `ReadBudget`, which limits the responses that wait here.
    let _read = response.extensions_mut().remove::<Option<Arc<BudgetPart>>>();
    Box::pin(reserve_for(&api, response)).await
}

fn refuse(client: &HttpClient, error: ApiError) -> Response {
    let mut response = error.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        for challenge in client.challenges() {
            response.headers_mut().append(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    response
}

/// Cancels a part of a request when its login is revoked.
async fn until_revoked<T>(
    revoked: Option<&CancellationToken>,
    work: impl Future<Output = T>,
) -> Result<T, ApiError> {
    let Some(revoked) = revoked else { return Ok(work.await) };
    tokio::select! {
        biased;
        () = revoked.cancelled() => {
            Err(ApiError::new(StatusCode::UNAUTHORIZED, "The password was deleted or replaced during the request."))
        }
        result = work => Ok(result),
    }
}

struct Admitted {
    /// It has its whole body in memory, and its sender as an extension.
    request: Request,
    sender: Option<Sender>,
    revoked: Option<CancellationToken>,
    memory: Option<BudgetPart>,
}

async fn admit(api: &Api, client: &HttpClient, request: Request) -> Result<Admitted, ApiError> {
    let allowed = check_site(api, client, &request);
    let (mut head, body) = request.into_parts();
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let login = match allowed {
        Err(error) => Err(error),
        Ok(()) if head.uri.path() == DESCRIPTION_PATH => Ok((None, None)),
        Ok(()) => log_in(api, client, head.headers.get(AUTHORIZATION))
            .await
            .map(|(sender, revoked)| (Some(sender), revoked)),
    };
    let (sender, revoked) = match login.and_then(|it| check_body(&head.headers, announced).map(|()| it)) {
        Ok(login) => login,
        Err(error) => {
            if !head.headers.contains_key(EXPECT) {
                discard(body).await;
            }
            return Err(error);
        }
    };
    // A client without a login must not take memory.
    let body = if sender.is_some() { body } else { Body::empty() };
    let late = |_| {
        ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("The body has not arrived within {BODY_TIME_MAX:?}."),
        )
    };
    let reading = timeout(BODY_TIME_MAX, read(api, body));
    let (bytes, memory) = until_revoked(revoked.as_ref(), reading).await?.map_err(late)??;
    if let Some(sender) = &sender {
        head.extensions.insert(sender.clone());
    }
    Ok(Admitted { request: Request::from_parts(head, bytes.into()), sender, revoked, memory })
}

/// No page is served here, so any request from a page comes from another website. Only the address bar may open a URL.
fn check_site(api: &Api, client: &HttpClient, request: &Request) -> Result<(), ApiError> {
    let headers = request.headers();
    if headers.contains_key(ORIGIN) || headers.get("sec-fetch-site").is_some_and(|site| site != "none") {
        let message =
            "Websites cannot send requests to this broker. Remove the headers Origin and Sec-Fetch-Site.";
        return Err(ApiError::new(StatusCode::FORBIDDEN, message));
    }
    let Some(hosts) = &api.hosts else { return Ok(()) };
    // After DNS rebinding, a GET has neither header. The website could read a server's data through a browser in its network.
    // Clients of the registry keep working under any name, such as `SERVICE.NAMESPACE`.
    let path = request.uri().path();
    let is_private = path.starts_with("/topics/") || (path != DESCRIPTION_PATH && may_be_browser(headers));
    let checked = if request.method().is_safe() && is_private && !api.has_logins {
        hosts.check_name(request)
    } else {
        hosts.check(Client((client.address(), 0).into()), request)
    };
    checked.map_err(|reason| ApiError::new(StatusCode::FORBIDDEN, reason))
}

/// A page can change the value of Accept-Language, but cannot remove the header. Node's `fetch` sends it too, with Sec-Fetch-Mode.
/// A page cannot add that header, and browsers send it only together with Sec-Fetch-Site.
fn may_be_browser(headers: &HeaderMap) -> bool {
    (headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode"))
        || headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

fn check_body(headers: &HeaderMap, announced_bytes: usize) -> Result<(), ApiError> {
    // A compressed body would be stored as one record that no consumer expects.
    if headers.get_all(CONTENT_ENCODING).iter().any(|it| !it.as_bytes().eq_ignore_ascii_case(b"identity")) {
        let message = "Content-Encoding: send the body without compression";
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    if announced_bytes > BODY_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

async fn log_in(
    api: &Api,
    client: &HttpClient,
    header: Option<&HeaderValue>,
) -> Result<(Sender, Option<CancellationToken>), ApiError> {
    match client.log_in(header.map(HeaderValue::as_bytes)).await {
        Ok((identity, revoked)) => Ok((api.service.sender(identity, &client.listener), revoked)),
        Err(LoginError::Refused(message)) => Err(ApiError::new(StatusCode::UNAUTHORIZED, message)),
        Err(LoginError::Unavailable(message)) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)),
    }
}

async fn read(api: &Api, body: Body) -> Result<(Vec<u8>, Option<BudgetPart>), ApiError> {
    let bytes_max =
        body.size_hint().exact().and_then(|it| usize::try_from(it).ok()).unwrap_or(BODY_BYTES_MAX);
    let (mut chunks, mut bytes, mut memory) = (body.into_data_stream(), Vec::new(), None);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| {
            ApiError::new(StatusCode::BAD_REQUEST, format!("Cannot read the body: {error}"))
        })?;
        let total = bytes.len() + chunk.len();
        if total > BODY_BYTES_MAX {
            drop((bytes, memory));
            discard(Body::from_stream(chunks)).await;
            return Err(too_large());
        }
        if total > UNRESERVED_BYTES_MAX && memory.is_none() {
            let busy = || {
                ApiError::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "Other requests use all of queued.max.request.bytes.",
                )
            };
            memory = Some(reserve(api, BODY_COPIES * bytes_max).await.ok_or_else(busy)?);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok((bytes, memory))
}

async fn discard(body: Body) {
    let mut chunks = pin!(body.into_data_stream());
    let _ = timeout(DISCARD_MAX, async { while let Some(Ok(_)) = chunks.next().await {} }).await;
}

fn too_large() -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("The body has more than {BODY_BYTES_MAX} bytes."))
}

async fn reserve(api: &Api, bytes: usize) -> Option<BudgetPart> {
    timeout(BUDGET_WAIT_MAX, api.service.reserve_memory(bytes)).await.ok()?
}

/// A response that holds its part of the budget until it is sent.
struct Reserved {
    bytes: Bytes,
    _memory: BudgetPart,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn reserve_for(api: &Api, response: Response) -> Response {
    let size = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
    if size <= UNRESERVED_BYTES_MAX {
        return response;
    }
    let (head, body) = response.into_parts();
    match (reserve(api, size).await, axum::body::to_bytes(body, usize::MAX).await) {
        (Some(memory), Ok(bytes)) => {
            Response::from_parts(head, Bytes::from_owner(Reserved { bytes, _memory: memory }).into())
        }
        _ => ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "There is no memory for the response.")
            .into_response(),
    }
}
