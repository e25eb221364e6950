//! Builds Lua 5.1 from the crate `lua-src`, with the edits below. They call the functions in `lua/additions.h`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A file, a text that occurs exactly once in it, and its replacement, in which `$0` stands for that text.
#[rustfmt::skip]
const EDITS: &[(&str, &str, &str)] = &[
    ("lstate.h", "} global_State;", "time_t checked_at; size_t unchecked_bytes; int is_out_of_memory; $0"),
    ("lstate.h", "#include \"lua.h\"", "#include <time.h>\n$0"),
    ("lstate.h", "#endif", "#include \"additions.h\"\n$0"),
    ("lstate.c", "g->gcdept = 0;", "$0 g->checked_at = 0; g->unchecked_bytes = 0; g->is_out_of_memory = 0;"),

    // Lua hashes only 32 bytes of a string. Similar jobs would collide, and take quadratic time.
    ("lstring.c", "step = (l>>5)+1;", "step = 1;"),
    ("lstring.c", "for (l1=l;", "for (l1=hash_end(str, l, &h);"),

    // The hook becomes due through time and allocations. Each jump and each call checks that.
    ("lmem.c", "if (block == NULL && nsize > 0)", "if (nsize > osize) note_allocation(L, nsize - osize, !block); $0"),
    ("ldo.c", "ar.event = event;", "before_hook(L); $0"),
    ("ldo.c", "return PCRLUA;", "check_soon(L); $0"),
    ("ldo.c", "n = (*curr_func(L)->c.f)(L);", "check_now(L); $0"),
    ("lvm.c", "luai_threadyield(L);", "check_soon(L);"),
    // For an error of the hook, the handler of `xpcall` would run without hooks.
    ("ldebug.c", "if (L->errfunc != 0)", "if (L->errfunc != 0 && L->allowhook)"),

    // The loops of library functions that can take long, or leave much garbage.
    ("lauxlib.c", "#include \"lauxlib.h\"", "$0\n#include \"lstate.h\""),
    ("lauxlib.c", "static void adjuststack (luaL_Buffer *B) {", "$0 check_now(B->L);"),
    ("lstrlib.c", "#include \"lauxlib.h\"", "$0\n#include \"lstate.h\""),
    ("lstrlib.c", "while (n-- > 0)", "while (l > 0 && n-- > 0)"),
    ("lstrlib.c", "  init: ", "$0 check_now(ms->L);"),
    ("lstrlib.c", "singlematch(uchar(*(s+i)), p, ep))\n    i++;", "singlematch(uchar(s[i]), p, ep))\n if (++i % 32 == 0) check_now(ms->L);"),
    ("lstrlib.c", "*lmemfind (", "$0lua_State *L, "),
    ("lstrlib.c", "= lmemfind(", "$0L, "),
    ("lstrlib.c", "l1 -= init-s1;", "check_now(L); $0"),
    ("ltablib.c", "#include \"lauxlib.h\"", "$0\n#include \"lstate.h\""),
    ("ltablib.c", "for (i = e; i > pos; i--) {", "$0 check_now(L);"),
    ("ltablib.c", "static int sort_comp (lua_State *L, int a, int b) {", "$0 check_now(L);"),
];

/// The folder with Lua's sources, wherever Cargo keeps the crate.
///
/// `lua-src` has no function for that, but names a header that it cannot copy. So a folder is put in the header's place.
/// `Cargo.toml` pins the version, for this message and for the edits.
fn find_sources(out: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let probe = out.join("probe");
    fs::create_dir_all(probe.join("include/lua.h"))?;
    let built = lua_src::Build::new().out_dir(&probe).opt_level("0").debug(false).try_build(lua_src::Lua51);
    fs::remove_dir_all(probe)?;
    let message = built.err().ok_or("lua-src no longer copies lua.h")?.to_string();
    let found = message.strip_prefix("Cannot copy '").and_then(|rest| rest.split_once("lua.h' to '"));
    Ok(found.ok_or(message.as_str())?.0.into())
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=lua");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let mut files = Vec::new();
    for entry in fs::read_dir(find_sources(&out)?)? {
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
        // The range checks of `unpack` and of tables rely on signed overflow (CVE-2025-46817).
        .flag("-fwrapv")
        .warnings(false)
        // The linker sees `mlua`, which needs the library, only after this crate.
        .link_lib_modifier("+whole-archive")
        .try_compile("raftmap_lua")?;
    Ok(())
}
