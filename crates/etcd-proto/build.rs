//! Generates the messages from `proto/`, without `protoc`, with a table of their fields and the method of each request.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

use buffa_codegen::generated::descriptor::FileDescriptorSet;
use buffa_codegen::{BytesRepr, CodeGenConfig, IncludeMode};
use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost::Message;

const FILES: [&str; 6] =
    ["auth.proto", "files.proto", "kv.proto", "rpc.proto", "lock.proto", "election.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    let protos = Path::new("proto");
    println!("cargo:rerun-if-changed={}", protos.display());
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut compiler = protox::Compiler::new([protos])?;
    compiler.include_imports(true).open_files(FILES)?;
    fs::write(out.join("fields.rs"), fields(&compiler.descriptor_pool())?)?;
    fs::write(out.join("methods.rs"), methods(&compiler.descriptor_pool())?)?;

    // etcd's JSON has the names of the .proto files, not their usual conversion to camel case. The fields with URLs set
    // their names themselves, because `peerURLs` would become `peer_ur_ls` in Rust.
    let mut set = compiler.file_descriptor_set();
    for message in set.file.iter_mut().flat_map(|file| &mut file.message_type) {
        let fields = message.field.iter_mut().filter(|field| !field.name().ends_with("_urls"));
        fields.for_each(|field| field.json_name.clone_from(&field.name));
    }

    let mut messages = CodeGenConfig::default();
    messages.generate_json = true;
    messages.preserve_unknown_fields = false;
    messages.idiomatic_field_names = true;
    messages.emit_register_fn = false;
    messages.bytes_fields = vec![(".".to_owned(), BytesRepr::Bytes)];
    messages.unboxed_oneof_fields = vec![".".to_owned()];
    messages.generate_views = false;
    messages.generate_with_setters = false;
    messages.file_per_package = true;
    let set: FileDescriptorSet =
        buffa_codegen::tooling_decode_options()?.decode_from_slice(&set.encode_to_vec())?;
    let mut modules = Vec::new();
    for file in buffa_codegen::generate(&set.file, &FILES.map(str::to_owned), &messages)? {
        fs::write(out.join(&file.name), file.content)?;
        modules.push((file.name, file.package));
    }
    let tree = buffa_codegen::generate_module_tree(&modules, IncludeMode::OutDir, false);
    Ok(fs::write(out.join("generated.rs"), tree)?)
}

/// The implementations of `Unary`.
fn methods(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut text = String::new();
    for service in pool.services() {
        for method in service.methods().filter(|method| !method.is_server_streaming()) {
            let [request, response] =
                [method.input(), method.output()].map(|message| message.full_name().replace('.', "::"));
            let path = format!("/{}/{}", service.full_name(), method.name());
            writeln!(text, "impl Unary for {request} {{")?;
            writeln!(text, "const PATH: &str = {path:?}; type Response = {response}; }}")?;
        }
    }
    Ok(text)
}

/// The source of the `match` that `src/lib.rs` includes.
fn fields(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut text = "match message {\n".to_owned();
    for message in pool.all_messages() {
        writeln!(text, "{:?} => &[", message.full_name())?;
        for field in message.fields() {
            let (number, name, camel_case, kind) =
                (field.number(), field.name(), field.json_name(), field.kind());
            let message = kind.as_message().map(|message| message.full_name());
            writeln!(
                text,
                "Field {{ number: {number}, name: {name:?}, camel_case: {camel_case:?}, message: {message:?} }},"
            )?;
        }
        text.push_str("],\n");
    }
    Ok(text + "_ => &[],\n}\n")
}
