//! Reflection: how tools discover the services.

use std::collections::BTreeSet;

use buffa::Message as _;
use buffa_descriptor::generated::descriptor::FileDescriptorProto;
use connectrpc::client::{CallOptions, call_bidi_stream};
use connectrpc::{ConnectError, Protocol, Spec, StreamType};
use connectrpc_reflection::wire::v1::server_reflection_request::MessageRequest;
use connectrpc_reflection::wire::v1::server_reflection_response::MessageResponse;
use connectrpc_reflection::wire::v1::{ExtensionRequest, ServerReflectionRequest, ServerReflectionResponse};
use http::StatusCode;
use raftmap_proto::v1::failure::Code;

use crate::support::{Certificates, Clients, Connection, TestServer, code, put, soon};

const SERVICES: [&str; 14] = [
    "raftmap.v1.Map",
    "raftmap.v1.Ranges",
    "raftmap.v1.Transactions",
    "raftmap.v1.RangeTransactions",
    "raftmap.v1.Turns",
    "raftmap.v1.LargeKeys",
    "raftmap.v1.Collections",
    "raftmap.v1.Cluster",
    "raftmap.v1.Console",
    "raftmap.v1.Contents",
    "raftmap.v1.Revert",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

const NOT_FOUND: i32 = 5;

type Body = <Connection as connectrpc::client::ClientTransport>::ResponseBody;
type View = <ServerReflectionResponse as connectrpc::HasMessageView>::View<'static>;

/// A stream of reflection requests.
pub(crate) struct ReflectionStream(pub(crate) connectrpc::BidiStream<Body, ServerReflectionRequest, View>);

impl ReflectionStream {
    pub(crate) async fn open(clients: &Clients) -> Self {
        Self::open_at(clients, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo").await
    }

    /// Opens a stream by the service name of older clients.
    async fn open_v1alpha(clients: &Clients) -> Self {
        Self::open_at(clients, "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo").await
    }

    async fn open_at(clients: &Clients, path: &'static str) -> Self {
        let spec = Spec::client(path, StreamType::BidiStream);
        let (connection, config) = &clients.transport;
        Self(soon(call_bidi_stream(connection, config, spec, CallOptions::default())).await.unwrap())
    }

    async fn ask(&mut self, query: MessageRequest) -> Result<MessageResponse, ConnectError> {
        let request = ServerReflectionRequest { host: "here".to_owned(), message_request: Some(query) };
        soon(self.0.send(request.clone())).await?;
        let response = soon(self.0.message()).await?.expect("a response").to_owned_message();
        assert_eq!(response.valid_host, "here");
        assert_eq!(response.original_request.as_option(), Some(&request));
        Ok(response.message_response.unwrap())
    }

    /// Requests a file descriptor.
    async fn file(&mut self, query: MessageRequest) -> FileDescriptorProto {
        match self.ask(query).await.unwrap() {
            MessageResponse::FileDescriptorResponse(files) => {
                assert_eq!(files.file_descriptor_proto.len(), 1);
                FileDescriptorProto::decode_from_slice(&files.file_descriptor_proto[0]).unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Sends a request that fails with NOT_FOUND, and returns the message.
    async fn not_found(&mut self, query: MessageRequest) -> String {
        match self.ask(query).await.unwrap() {
            MessageResponse::ErrorResponse(error) => {
                assert_eq!(error.error_code, NOT_FOUND);
                error.error_message
            }
            other => panic!("{other:?}"),
        }
    }
}

fn symbol(name: &str) -> MessageRequest {
    MessageRequest::FileContainingSymbol(name.to_owned())
}

/// Like a tool without `.proto` files: lists the services, then describes each one, with both service names and both
/// protocols.
#[tokio::test]
async fn a_tool_finds_all_services_and_their_calls() {
    let server = TestServer::open().await;
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        let clients = server.clients("client", protocol).await;
        for mut stream in
            [ReflectionStream::open(&clients).await, ReflectionStream::open_v1alpha(&clients).await]
        {
            let listed = stream.ask(MessageRequest::ListServices("*".to_owned())).await.unwrap();
            let MessageResponse::ListServicesResponse(listed) = listed else { panic!("{listed:?}") };
            let names: Vec<_> = listed.service.iter().map(|service| service.name.as_str()).collect();
            assert_eq!(BTreeSet::from_iter(names), SERVICES.into());
            for name in SERVICES {
                let file = stream.file(symbol(name)).await;
                let (package, service) = name.rsplit_once('.').unwrap();
                assert_eq!(file.package.as_deref(), Some(package));
                let declared = file.service.iter().find(|declared| declared.name.as_deref() == Some(service));
                let method = declared.unwrap().method[0].name.clone().unwrap();
                let by_method = stream.file(symbol(&format!(".{name}.{method}"))).await;
                assert_eq!(by_method, file);
                let by_name = MessageRequest::FileByFilename(file.name.clone().unwrap());
                assert_eq!(stream.file(by_name).await, file);
            }
        }
    }
}

#[tokio::test]
async fn unknown_names_are_reported_and_the_stream_continues() {
    let server = TestServer::open().await;
    let clients = server.clients("client", Protocol::Grpc).await;
    let mut stream = ReflectionStream::open(&clients).await;
    let reason = stream.not_found(symbol("raftmap.v1.Increment")).await;
    assert!(reason.contains("raftmap.v1.Increment"), "{reason}");
    stream.not_found(MessageRequest::FileByFilename("peer.proto".to_owned())).await;
    let extension =
        ExtensionRequest { containing_type: "raftmap.v1.Entry".to_owned(), extension_number: 100 };
    stream.not_found(MessageRequest::FileContainingExtension(extension.into())).await;
    stream.not_found(MessageRequest::AllExtensionNumbersOfType("raftmap.v1.Map".to_owned())).await;
    let none = stream.ask(MessageRequest::AllExtensionNumbersOfType("raftmap.v1.Entry".to_owned())).await;
    let MessageResponse::AllExtensionNumbersResponse(none) = none.unwrap() else { panic!("a list") };
    assert_eq!((none.base_type_name.as_str(), none.extension_number.len()), ("raftmap.v1.Entry", 0));
    stream.file(symbol("raftmap.v1.Entry")).await;
}

#[tokio::test]
async fn malformed_requests_end_the_stream_with_a_reason() {
    let server = TestServer::open().await;
    let clients = server.clients("client", Protocol::Grpc).await;
    let mut stream = ReflectionStream::open(&clients).await;
    soon(stream.0.send(ServerReflectionRequest::default())).await.unwrap();
    let error = soon(stream.0.message()).await.map(|_| ()).unwrap_err();
    assert_eq!(error.code, connectrpc::ErrorCode::InvalidArgument);

    let mut stream = ReflectionStream::open(&clients).await;
    let error = stream.ask(symbol(&"x".repeat(8 << 10))).await.unwrap_err();
    assert_eq!(code(&error), Code::TOO_LARGE);

    let unframed = server.json_at("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "{}").await;
    assert_eq!(unframed.0, StatusCode::NOT_IMPLEMENTED);
    soon(clients.map.put(put("a", "1"))).await.unwrap();
}

#[tokio::test]
async fn reflection_requires_access_to_the_map() {
    let server = TestServer::open().await;
    let other_cluster = Certificates::signed_by_the_same_authority(&server.certificates, "theirs");
    let tls = other_cluster.credentials("client").dialler().unwrap();
    let clients = server.clients_with(tls, Protocol::Grpc).await.unwrap();
    for mut stream in [ReflectionStream::open(&clients).await, ReflectionStream::open_v1alpha(&clients).await]
    {
        let error = soon(stream.0.message()).await.map(|_| ()).unwrap_err();
        assert_eq!(code(&error), Code::DENIED);
    }
}

/// A stopping server does not wait for open reflection streams.
#[tokio::test]
async fn streams_end_when_the_server_stops() {
    let server = TestServer::open().await;
    let clients = server.clients("client", Protocol::Grpc).await;
    let mut stream = ReflectionStream::open(&clients).await;
    stream.file(symbol("raftmap.v1.Map")).await;
    let closing = tokio::spawn(server.port.close());
    assert!(soon(stream.0.message()).await.unwrap().is_none());
    soon(closing).await.unwrap();
}
