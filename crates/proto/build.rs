//! Generates the messages and services from `proto/`, without `protoc`, and the descriptors for gRPC reflection.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use buffa_codegen::generated::descriptor::FileDescriptorSet;
use buffa_codegen::{BytesRepr, CodeGenConfig};
use protox::prost_reflect::DescriptorPool;

/// The files of the client port.
const FILES: [&str; 4] = ["map.proto", "cluster.proto", "contents.proto", "grpc/health/v1/health.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).include_imports(true).open_files(FILES)?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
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

/// Writes `peer.rs` to `out`. Servers frame these messages themselves, so they need no services, views or JSON.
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
    Ok(fs::write(out.join("peer.rs"), &file.content)?)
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
