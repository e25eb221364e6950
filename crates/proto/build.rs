//! Generates the messages and services from `proto/`, without `protoc`, and the descriptors for gRPC reflection.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

use buffa_codegen::generated::descriptor::FileDescriptorSet;
use buffa_codegen::{BytesRepr, CodeGenConfig};
use protox::prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};

/// The files for which the public code is generated.
const FILES: [&str; 6] = [
    "map.proto",
    "cluster.proto",
    "contents.proto",
    "peer_0_2.proto",
    "grpc/health/v1/health.proto",
    "grpc/reflection/v1/reflection.proto",
];

/// The files that reflection returns.
const DESCRIBED: [&str; 6] = [
    "map.proto",
    "cluster.proto",
    "contents.proto",
    "grpc/health/v1/health.proto",
    "grpc/reflection/v1/reflection.proto",
    "grpc/reflection/v1alpha/reflection.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let folders = ["proto", "released"];
    for folder in folders {
        println!("cargo:rerun-if-changed={folder}");
    }

    let mut compiler = protox::Compiler::new(folders)?;
    compiler.include_source_info(true).include_imports(true).open_files(FILES)?.open_files(DESCRIBED)?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    describe(&compiler.descriptor_pool(), &out)?;
    let set = out.join("raftmap.fds");
    fs::write(&set, compiler.encode_file_descriptor_set())?;

    let mut config = messages();
    let strict = |name| (format!(".{name}"), "#[serde(deny_unknown_fields)]".to_owned());
    config.message_attributes =
        request_messages(&compiler.descriptor_pool()).into_iter().map(strict).collect();
    connectrpc_build::Config::new()
        .descriptor_set(set)
        .files(&FILES)
        .buffa_config(config)
        .gate_client_feature(true)
        .include_file("_connectrpc.rs")
        .emit_rerun_directives(false)
        .compile()?;
    deny_unknown_beside_oneofs(&out)?;
    generate_peer_messages(&out)
}

/// The messages in requests to raftmap's services. In JSON, they refuse unknown fields: a misspelled condition or TTL
/// would otherwise be skipped.
fn request_messages(pool: &DescriptorPool) -> BTreeSet<String> {
    let services = pool.services().filter(|service| service.package_name() == "raftmap.v1");
    let mut open: Vec<_> =
        services.flat_map(|it| it.methods().map(|it| it.input()).collect::<Vec<_>>()).collect();
    let mut names = BTreeSet::new();
    while let Some(message) = open.pop() {
        if names.insert(message.full_name().to_owned()) {
            open.extend(message.fields().filter_map(|field| field.kind().as_message().cloned()));
        }
    }
    names
}

/// A message with a oneof gets a decoder that ignores serde's attributes, and buffa has no setting for it.
fn deny_unknown_beside_oneofs(out: &Path) -> Result<(), Box<dyn Error>> {
    const SKIP: &str = "map.next_value::<::serde::de::IgnoredAny>()?;";
    const DENY: &str = r#"return Err(::serde::de::Error::custom(format_args!("unknown field `{key}`")));"#;
    let file = out.join("map.rs");
    let code = fs::read_to_string(&file)?;
    if !code.contains(SKIP) {
        return Err(
            "buffa skips unknown fields in another way now: adapt `deny_unknown_beside_oneofs`".into()
        );
    }
    Ok(fs::write(file, code.replace(SKIP, DENY))?)
}

/// Writes `live_peer.rs` to `out`. Servers frame these messages themselves, so they need no services, views or JSON.
fn generate_peer_messages(out: &Path) -> Result<(), Box<dyn Error>> {
    const FILE: &str = "peer.proto";
    let set = protox::Compiler::new(["proto"])?.open_file(FILE)?.encode_file_descriptor_set();
    let set: FileDescriptorSet = buffa_codegen::tooling_decode_options()?.decode_from_slice(&set)?;
    let mut config = messages();
    config.generate_json = false;
    config.generate_views = false;
    config.generate_with_setters = false;
    config.file_per_package = true;
    let files = buffa_codegen::generate(&set.file, &[FILE.to_owned()], &config)?;
    let [file] = &files[..] else { return Err(format!("{FILE} must generate exactly one file").into()) };
    Ok(fs::write(out.join("live_peer.rs"), &file.content)?)
}

/// Settings for generated messages: bytes are slices of the input buffer, variants are not boxed, and unknown fields
/// of protobuf are dropped.
fn messages() -> CodeGenConfig {
    let mut config = CodeGenConfig::default();
    config.generate_json = true;
    config.preserve_unknown_fields = false;
    config.emit_register_fn = false;
    config.bytes_fields = vec![(".".to_owned(), BytesRepr::Bytes)];
    config.unboxed_oneof_fields = vec![".".to_owned()];
    config
}

/// Writes the encoded descriptors, with their comments, and `descriptors.rs` to `out`. That file contains the array
/// that `src/descriptors.rs` includes as `FILES`.
fn describe(pool: &DescriptorPool, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut text = "[\n".to_owned();
    for (number, name) in DESCRIBED.into_iter().enumerate() {
        let file = pool.get_file_by_name(name).ok_or("a file that was compiled is not there")?;
        if file.dependencies().len() + file.extensions().len() > 0 {
            return Err(format!("{name} imports a file or extends a message: see src/descriptors.rs").into());
        }
        let descriptor = format!("{number}.descriptor");
        fs::write(out.join(&descriptor), file.encode_to_vec())?;
        let services: Vec<_> = file.services().map(|service| service.full_name().to_owned()).collect();
        let messages = all_messages(file.messages());
        let names: Vec<_> = messages.iter().map(|message| message.full_name().to_owned()).collect();
        let others = other_symbols(&file, &messages);
        writeln!(
            text,
            "File {{ name: {name:?}, services: &{services:?}, messages: &{names:?}, others: &{others:?},"
        )?;
        writeln!(text, "descriptor: include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{descriptor}\")) }},")?;
    }
    fs::write(out.join("descriptors.rs"), text + "]\n")?;
    Ok(())
}

/// These messages and their nested messages.
fn all_messages(messages: impl Iterator<Item = MessageDescriptor>) -> Vec<MessageDescriptor> {
    messages
        .flat_map(|message| {
            let inner = all_messages(message.child_messages());
            std::iter::once(message).chain(inner)
        })
        .collect()
}

/// The full names of a file's symbols, except services and messages.
fn other_symbols(file: &FileDescriptor, messages: &[MessageDescriptor]) -> Vec<String> {
    let mut names = Vec::new();
    for service in file.services() {
        names.extend(service.methods().map(|method| method.full_name().to_owned()));
    }
    for message in messages {
        names.extend(message.fields().map(|field| field.full_name().to_owned()));
        names.extend(message.oneofs().map(|oneof| oneof.full_name().to_owned()));
    }
    for declared in file.enums().chain(messages.iter().flat_map(MessageDescriptor::child_enums)) {
        names.push(declared.full_name().to_owned());
        names.extend(declared.values().map(|value| value.full_name().to_owned()));
    }
    names
}
