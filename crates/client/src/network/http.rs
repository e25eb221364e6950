//! HTTP requests that a program builds itself, for tools that forward requests to one server.

use std::future::poll_fn;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use connectrpc::client::{ClientTransport, full_body};
use hyper::body::Body;
use hyper::http::uri::PathAndQuery;
use hyper::http::{HeaderMap, Uri};
use hyper::{Method, Request, Response};

use super::dial::{MESSAGE_BYTES_MAX, Transport, transport};
use super::endpoint::Endpoint;
use crate::error::{SetupError, with_causes};
use crate::security::Security;

/// The maximum size of a response. In JSON, values are in base64.
const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 3 * 4;

/// A connection to one server, which sends the credentials of [`Security`] with each request.
pub struct HttpConnection {
    transport: Transport,
    /// Sent with all requests.
    headers: HeaderMap,
    uri: Uri,
}

impl HttpConnection {
    /// Connects to a server.
    ///
    /// # Errors
    /// If it cannot connect within two seconds, or an argument is invalid.
    pub async fn open(endpoint: &str, security: &Security) -> Result<Self, SetupError> {
        let endpoint: Endpoint = Endpoint::parse(endpoint)?;
        let secured = security.credentials()?;
        let transport = transport(&endpoint, secured.as_deref()).await;
        let transport = transport.map_err(|error| SetupError::Unreachable(error.to_string()))?;
        let headers = secured.as_ref().map(|secured| secured.headers.clone()).unwrap_or_default();
        Ok(Self { transport, headers, uri: endpoint.uri(secured.is_some()) })
    }

    /// Returns whether the connection was closed.
    pub fn is_closed(&self) -> bool {
        self.transport.is_closed()
    }

    /// Posts `body`, and waits for the complete response.
    ///
    /// # Errors
    /// If the connection was lost or the response is too large. The server may have processed the request. The text has
    /// the reason.
    pub async fn post(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, String> {
        let mut uri = self.uri.clone().into_parts();
        uri.path_and_query = Some(path);
        let uri = Uri::from_parts(uri).map_err(|error| error.to_string())?;
        let mut request = Request::new(full_body(body));
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri);
        *request.headers_mut() = headers;
        request.headers_mut().extend(self.headers.clone());
        let response = self.transport.send(request).await.map_err(|error| with_causes(&error))?;
        let (parts, body) = response.into_parts();
        let mut body = pin!(body);
        let mut received = BytesMut::new();
        while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
            let frame = frame.map_err(|error| with_causes(&error))?;
            received.extend_from_slice(frame.data_ref().unwrap_or(&Bytes::new()));
            if received.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"));
            }
        }
        Ok(Response::from_parts(parts, received.freeze()))
    }
}
