//! Confluent's REST API. The registry does its own routing, and has its own error codes.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Extension, Router};
use bytes::Bytes;
use millrace_schemas::Request;
use millrace_service::Sender;

use super::Api;
use super::json::JSON;

const REGISTRY_JSON: &str = "application/vnd.schemaregistry.v1+json";

pub(super) fn routes() -> Router<Api> {
    let paths = Request::ROOTS.map(|root| ["", "/", "/{*rest}"].map(|rest| format!("/{root}{rest}")));
    // Health checks of registries ask for the root.
    let router = Router::new().route("/", any(answer)).route("/v1/metadata/id", any(answer));
    paths.iter().flatten().fold(router, |router, path| router.route(path, any(answer)))
}

async fn answer(
    State(api): State<Api>,
    Extension(sender): Extension<Sender>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let request = Request {
        method: method.to_string(),
        path: uri.path().to_owned(),
        query: uri.query().unwrap_or_default().to_owned(),
        body,
        accepts_new_fields: headers.get("confluent-accept-unknown-properties").is_some_and(|it| it == "true"),
    };
    let (status, reply) = match api.until_stopped(api.service.registry_for(&sender, request)).await {
        Ok(Ok(reply)) => (StatusCode::OK, reply),
        Ok(Err(error)) => {
            (StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), error.reply())
        }
        Err(stopping) => return stopping.into_response(),
    };
    let format = if headers.get("accept").is_some_and(|it| it == JSON) { JSON } else { REGISTRY_JSON };
    (status, [(CONTENT_TYPE, format)], reply).into_response()
}
