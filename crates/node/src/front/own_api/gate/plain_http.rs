//! `GET`, `PUT` and `DELETE` of `/v1/keys/KEY`, with the value as the body and the revision as the `ETag` (RFC 9110).
//!
//! Each request becomes one `Get`, `Put`, `Delete` or `Txn`, so it has their rights, limits, metrics and audit records.

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use raftmap_proto::v1::{self, condition, operation};
use raftmap_state::validate::InvalidRequest;

use crate::api::{Code, Failure, FailureOutcome, ReadAndWrite};
use crate::front::own_api::calls::admitted::Admitted;
use crate::front::own_api::calls::authorize::CallerRights;
use crate::front::own_api::calls::{Calls, convert};
use crate::front::own_api::console;
use crate::front::port::arrival::Arrival;
use crate::front::port::client_text::excerpt;
use crate::front::port::meters::Kind;
use crate::text::parse_ttl;

/// The path of a key starts with this.
pub(crate) const PREFIX: &str = "/v1/keys/";

/// Values come from clients. With these, a browser never runs one as a page or a script, and no cache keeps it.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'; sandbox"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// A request, without its body.
pub(crate) struct KeyRequest {
    action: Action,
    map: String,
    key: Bytes,
    precondition: Option<Precondition>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Put { ttl_ms: u64 },
    Delete,
}

#[derive(Clone, Copy)]
struct Precondition {
    /// `None`: any.
    revision: Option<u64>,
    /// `If-Match`, or else `If-None-Match`.
    must_match: bool,
}

/// The call that a request with this method stands for, as a path of the API.
pub(crate) fn call_path(method: &Method) -> &'static str {
    match *method {
        Method::PUT => "/raftmap.v1.Map/Put",
        Method::DELETE => "/raftmap.v1.Map/Delete",
        _ => "/raftmap.v1.Map/Get",
    }
}

impl KeyRequest {
    /// Parses the head of a request whose path starts with [`PREFIX`].
    pub(crate) fn of(request: &Parts) -> Result<Self, Failure> {
        console::check_site(request)?;
        console::check_origin(request)?;
        let mut action = match request.method {
            Method::GET | Method::HEAD => Action::Get,
            Method::PUT => Action::Put { ttl_ms: 0 },
            Method::DELETE => Action::Delete,
            _ => {
                return Err(
                    Failure::not_applied(Code::Unsupported, "use GET, PUT or DELETE").in_field("method")
                );
            }
        };
        for name in [header::CONTENT_RANGE, header::IF_UNMODIFIED_SINCE] {
            if action != Action::Get && request.headers.contains_key(&name) {
                return Err(invalid(format!("{name} is not supported: write whole values, with If-Match")));
            }
        }
        let mut map = None;
        for (name, text) in form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()) {
            match (&*name, &mut action) {
                ("map", _) if text.contains(char::REPLACEMENT_CHARACTER) => {
                    return Err(invalid("map: the name must be UTF-8".to_owned()));
                }
                ("map", _) if map.is_none() => map = Some(text.into_owned()),
                ("ttl", Action::Put { ttl_ms: ttl_ms @ 0 }) => {
                    let ttl = parse_ttl(&text).map_err(|reason| invalid(format!("ttl: {reason}")))?;
                    *ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                }
                _ => {
                    let takes = "a request takes `map`, and a PUT `ttl`, each once; in a key, write ? as %3F";
                    return Err(invalid(format!("unexpected parameter {}: {takes}", excerpt(&name))));
                }
            }
        }
        let key: Bytes = percent_decode_str(&request.uri.path()[PREFIX.len()..]).collect();
        if key.is_empty() {
            return Err(invalid(format!("the key is missing: use {PREFIX}KEY")));
        }
        Ok(Self {
            action,
            map: map.unwrap_or_default(),
            key,
            precondition: Precondition::of(&request.headers)?,
        })
    }

    /// Whether the body is a value. Other requests must have none.
    pub(crate) fn has_value(&self) -> bool {
        matches!(self.action, Action::Put { .. })
    }

    /// Runs the request.
    pub(crate) async fn run<N: ReadAndWrite>(
        self,
        value: Bytes,
        calls: &Calls<N>,
        admitted: &Admitted,
        headers: &HeaderMap,
    ) -> Result<Response<Bytes>, Failure> {
        let traceparent = || headers.get("traceparent").and_then(|value| value.to_str().ok());
        let arrival = &Arrival::new(&calls.config.tracer, admitted.deadline, traceparent, "");
        let Admitted { caller, rights, share, .. } = admitted;
        let call = Call { calls, rights: CallerRights { caller, rights }, arrival };
        let kind = match (self.action, self.precondition) {
            (Action::Get, _) => Kind::Get,
            (_, Some(_)) => Kind::Txn,
            (Action::Put { .. }, None) => Kind::Put,
            (Action::Delete, None) => Kind::Delete,
        };
        let response = async {
            let operation = match self.action {
                Action::Get => {
                    return call.get(self).await.and_then(|it| share.grow(it.body().len()).map(|()| it));
                }
                Action::Put { ttl_ms } => Some(v1::PutEntry { key: self.key.clone(), value, ttl_ms }),
                Action::Delete => None,
            };
            call.write(self, operation).await
        };
        calls.observed(kind, caller, "", arrival, response).await
    }
}

impl Precondition {
    fn of(headers: &HeaderMap) -> Result<Option<Self>, Failure> {
        let all = |name, must_match| headers.get_all(name).iter().map(move |tag| (tag, must_match));
        let mut tags = all(header::IF_MATCH, true).chain(all(header::IF_NONE_MATCH, false));
        let Some((tag, must_match)) = tags.next() else { return Ok(None) };
        // Shells remove the quotes, and proxies that compress add `W/`.
        let tag = tag.to_str().unwrap_or_default().trim().trim_start_matches("W/").trim_matches('"');
        let revision = tag.parse().ok().filter(|revision| *revision > 0);
        if (revision.is_none() && tag != "*") || tags.next().is_some() {
            return Err(invalid(
                "send one If-Match or If-None-Match, with one ETag of this key or *".to_owned(),
            ));
        }
        Ok(Some(Self { revision, must_match }))
    }

    /// The transaction that runs `operation` on `key` only if this holds.
    fn txn(self, map: String, key: Bytes, operation: operation::Operation) -> v1::TxnRequest {
        let expected = self.revision.map_or(condition::Expected::Exists(true), condition::Expected::Revision);
        let conditions = vec![v1::Condition { key, expected: Some(expected) }];
        let mut txn = v1::TxnRequest { map, conditions, ..v1::TxnRequest::default() };
        let branch = if self.must_match { &mut txn.then } else { &mut txn.otherwise };
        branch.push(v1::Operation { operation: Some(operation) });
        txn
    }
}

struct Call<'a, N> {
    calls: &'a Calls<N>,
    rights: CallerRights<'a>,
    arrival: &'a Arrival,
}

impl<N: ReadAndWrite> Call<'_, N> {
    async fn get(
        &self,
        KeyRequest { map, key, precondition, .. }: KeyRequest,
    ) -> Result<Response<Bytes>, Failure> {
        let get = v1::GetRequest { map, keys: vec![key], ..v1::GetRequest::default() };
        let got =
            self.calls.get(self.rights, convert::get(get, self.arrival, self.calls.node.limits())?).await?;
        let Some(entry) = got.results.into_iter().next().and_then(|result| result.entry.into_option()) else {
            return Ok(absent());
        };
        let has_failed =
            |it: &Precondition| it.revision.is_none_or(|tag| tag == entry.revision) != it.must_match;
        Ok(match precondition.filter(has_failed) {
            None => tagged(response(StatusCode::OK, "application/octet-stream", entry.value), entry.revision),
            Some(Precondition { must_match: true, .. }) => precondition_failed(),
            Some(_) => tagged(empty(StatusCode::NOT_MODIFIED), entry.revision),
        })
    }

    /// Puts `entry`, or deletes the key if there is none.
    async fn write(
        &self,
        request: KeyRequest,
        entry: Option<v1::PutEntry>,
    ) -> Result<Response<Bytes>, Failure> {
        let (KeyRequest { map, key, precondition, .. }, limits) = (request, self.calls.node.limits());
        let write = |input| self.calls.write(self.rights, input, Duration::ZERO);
        let stored = |revision| tagged(empty(StatusCode::NO_CONTENT), revision);
        let deleted = |existed| if existed { empty(StatusCode::NO_CONTENT) } else { absent() };
        match (precondition, entry) {
            (None, Some(entry)) => {
                let put = v1::PutRequest { map, entries: vec![entry], ..v1::PutRequest::default() };
                Ok(stored(write(convert::put(put, self.arrival, limits)?).await?.into_put().revision.0))
            }
            (None, None) => {
                let delete = v1::DeleteRequest { map, keys: vec![key], ..v1::DeleteRequest::default() };
                Ok(deleted(
                    write(convert::delete(delete, self.arrival, limits)?).await?.into_delete().deleted > 0,
                ))
            }
            (Some(precondition), entry) => {
                let is_put = entry.is_some();
                let operation =
                    entry.map_or(operation::Operation::Delete(key.clone()), operation::Operation::Put);
                let txn = convert::txn(precondition.txn(map, key, operation), self.arrival, limits)?;
                let answer = convert::txn_response(String::new(), write(txn).await?.into_txn());
                Ok(match answer.results.first() {
                    None => precondition_failed(),
                    Some(_) if is_put => stored(answer.revision),
                    Some(result) => deleted(result.deleted),
                })
            }
        }
    }
}

/// The failure for a body of `actual` bytes, if the request may have `limit`.
pub(crate) fn too_large(has_value: bool, actual: u64, limit: usize) -> Failure {
    match has_value {
        true => {
            InvalidRequest::TooLarge { field: "value", actual, limit: limit as u64, unit: "bytes" }.into()
        }
        false => invalid("only a PUT has a body".to_owned()),
    }
}

/// The response to a request that has failed. Only 504 means that a write may have been applied.
pub(crate) fn refusal(failure: &Failure) -> Response<Bytes> {
    let status = match failure.code {
        _ if failure.outcome == FailureOutcome::Unknown => StatusCode::GATEWAY_TIMEOUT,
        Code::Unsupported if failure.field == Some("method") => StatusCode::METHOD_NOT_ALLOWED,
        Code::Invalid | Code::Unsupported => StatusCode::BAD_REQUEST,
        Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Denied => StatusCode::FORBIDDEN,
        Code::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Code::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response = text(status, format!("{}\n", failure.reason));
    let required = match status {
        StatusCode::METHOD_NOT_ALLOWED => Some((header::ALLOW, "GET, HEAD, PUT, DELETE")),
        StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
        _ => None,
    };
    response.headers_mut().extend(required.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

fn invalid(reason: String) -> Failure {
    Failure::not_applied(Code::Invalid, reason)
}

fn absent() -> Response<Bytes> {
    text(StatusCode::NOT_FOUND, "the key does not exist\n")
}

fn precondition_failed() -> Response<Bytes> {
    text(StatusCode::PRECONDITION_FAILED, "the key is not as If-Match or If-None-Match requires\n")
}

fn tagged(mut response: Response<Bytes>, revision: u64) -> Response<Bytes> {
    let tag = HeaderValue::try_from(format!("\"{revision}\"")).expect("digits and quotes are valid");
    response.headers_mut().insert(header::ETAG, tag);
    response
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Bytes> {
    response(status, "text/plain; charset=utf-8", text.into())
}

fn response(status: StatusCode, media_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = empty(status);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(header::CONTENT_LENGTH, body.len().into());
    response.map(|_| body)
}

fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
