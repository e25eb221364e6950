//! The health service must match github.com/grpc/grpc-proto, so that any gRPC client can call it.
#![expect(clippy::unwrap_used, reason = "a test")]

use buffa::Message;
use buffa_descriptor::generated::descriptor::{DescriptorProto, FileDescriptorSet};

/// The fields of a message, by name and number.
fn fields(message: &DescriptorProto) -> Vec<String> {
    let field = |name: &Option<String>, number: Option<i32>| {
        format!("{} = {}", name.clone().unwrap(), number.unwrap())
    };
    let enums = message.enum_type.iter().flat_map(|declared| &declared.value);
    let values = enums.map(|value| field(&value.name, value.number));
    message.field.iter().map(|one| field(&one.name, one.number)).chain(values).collect()
}

#[test]
fn the_messages_have_the_names_and_numbers_of_the_standard() {
    let files = FileDescriptorSet::decode_from_slice(raftmap_proto::DESCRIPTORS).unwrap().file;
    let health = files.iter().find(|file| file.package.as_deref() == Some("grpc.health.v1")).unwrap();
    let described = |message: &DescriptorProto| {
        format!("{}: {}", message.name.clone().unwrap(), fields(message).join(", "))
    };
    assert_eq!(
        Vec::from_iter(health.message_type.iter().map(described)),
        [
            "HealthCheckRequest: service = 1",
            "HealthCheckResponse: status = 1, UNKNOWN = 0, SERVING = 1, NOT_SERVING = 2, SERVICE_UNKNOWN = 3",
        ]
    );
}
