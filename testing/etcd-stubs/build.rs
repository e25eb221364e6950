//! Generates the clients from the files of `raftmap-etcd-proto`.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use buffa_codegen::{BytesRepr, CodeGenConfig};

const FOLDER: &str = "../../crates/etcd-proto/proto";
const FILES: [&str; 5] = ["auth.proto", "kv.proto", "rpc.proto", "lock.proto", "election.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={FOLDER}");
    let set = PathBuf::from(env::var("OUT_DIR")?).join("etcd.fds");
    fs::write(&set, protox::Compiler::new([FOLDER])?.open_files(FILES)?.encode_file_descriptor_set())?;

    let mut messages = CodeGenConfig::default();
    messages.generate_json = true;
    messages.preserve_unknown_fields = false;
    messages.idiomatic_field_names = true;
    messages.emit_register_fn = false;
    messages.bytes_fields = vec![(".".to_owned(), BytesRepr::Bytes)];
    messages.unboxed_oneof_fields = vec![".".to_owned()];
    let config = connectrpc_build::Config::new().descriptor_set(set).files(&FILES).buffa_config(messages);
    Ok(config.include_file("_connectrpc.rs").emit_rerun_directives(false).compile()?)
}
