//! Builds Lua 5.1: copies its sources from the crate `lua-src`, applies `lua/edits.rs`, and compiles them.
//!
//! A `[patch]` section or compiler flags in `.cargo` would not reach programs that depend on the crate.

#[path = "lua/edits.rs"]
mod edits;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use edits::{COMPILER_FLAG, EDITS};

/// The argument with which this program only runs the build of `lua-src`.
const DRY_RUN: &str = "--dry-run";

/// The folder with Lua's sources, wherever Cargo keeps the crate.
///
/// `lua-src` passes its sources only to the C compiler, which the variable `CC` selects. So a child process runs that
/// build with a compiler that just prints its arguments, one per line.
///
/// `cargo metadata` is no alternative: a build script knows neither the workspace nor the options of the outer Cargo.
fn find_sources() -> Result<PathBuf, Box<dyn Error>> {
    // Variables that name the target take precedence over all others.
    let target = env::var("TARGET")?;
    let output = Command::new(env::current_exe()?)
        .arg(DRY_RUN)
        .env(format!("CC_{target}"), r"printf %s\n")
        .env(format!("AR_{target}"), "true")
        // `cc` would pass the command to a compiler cache.
        .env_remove("RUSTC_WRAPPER")
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("the dry run of lua-src failed: {}", output.status).into());
    }
    let arguments = String::from_utf8(output.stdout)?;
    let source = arguments.lines().map(Path::new).find(|path| path.ends_with("lapi.c"));
    Ok(source.and_then(Path::parent).ok_or("lua-src did not pass lapi.c to the compiler")?.into())
}

fn main() -> Result<(), Box<dyn Error>> {
    if env::args_os().any(|argument| argument == DRY_RUN) {
        return lua_src::Build::new().try_build(lua_src::Lua51).map(drop);
    }
    println!("cargo::rerun-if-changed=lua");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let mut files = Vec::new();
    for entry in fs::read_dir(find_sources()?)? {
        let entry = entry?;
        let copy = out.join(entry.file_name());
        // `fs::copy` would keep a source read-only.
        fs::write(&copy, fs::read(entry.path())?)?;
        files.push(copy);
    }
    for (name, old, new) in EDITS {
        let text = fs::read_to_string(out.join(name))?;
        if text.matches(old).count() != 1 {
            return Err(format!("Lua's {name} must contain `{old}` exactly once").into());
        }
        fs::write(out.join(name), text.replace(old, &new.replace("$0", old)))?;
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "c"));
    files.sort();
    cc::Build::new()
        .files(files)
        .include("lua")
        .define("LUA_USE_POSIX", None)
        .flag(COMPILER_FLAG)
        .warnings(false)
        // This defines all of Lua before the linker sees `mlua`, so it takes nothing from the Lua of that crate.
        .link_lib_modifier("+whole-archive")
        .try_compile("raftmap_lua")?;
    Ok(())
}
