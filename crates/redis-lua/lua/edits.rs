//! All changes to Lua 5.1, each with its reason. `build.rs` applies them. They call the functions in `additions.h` and
//! `runs.h`. The *hook* is the callback in which `src/budget.rs` stops a script that takes too much time or
//! memory.
//!
//! | Advisory for Redis or Lua | Subject | Why it is closed here |
//! |---|---|---|
//! | CVE-2026-23631 | replication frees a running engine | only the thread that runs an engine can free it |
//! | CVE-2025-49844 | the parser uses a freed name | an edit keeps the name alive, and `load` reads all input before parsing |
//! | CVE-2025-46819 | overflow in the delimiter of a long string | an edit limits the delimiter to 1 MiB |
//! | CVE-2025-46817 | overflow in `unpack` | Lua is compiled with `-fwrapv`, so its range check holds |
//! | CVE-2025-46818, CVE-2022-24735, CVE-2022-24736 | a script changes the environment of others | an engine runs only one script, with one set of permissions |
//! | CVE-2024-46981 | misuse of the garbage collector | scripts cannot create finalizers, and share no collector with other scripts |
//! | CVE-2024-31449, CVE-2022-24834, CVE-2020-14147, CVE-2018-11218, CVE-2018-11219, CVE-2015-8080 | overflows in `bit`, `cjson`, `cmsgpack` and `struct` | these libraries are written in safe Rust |
//! | CVE-2022-0543 | `package` loads native code | scripts have no `package` or `require` |
//! | CVE-2021-32626 | nested replies overflow Lua's stack | safe Rust converts replies, to a limited depth |
//! | CVE-2021-32672 | the debugger reads beyond a buffer | there is no debugger |
//! | CVE-2015-4335 | crafted bytecode | scripts can load only source code |
//! | CVE-2014-5461 | variadic functions overflow Lua's stack | the crate `lua-src` contains the fix |

/// The range checks of `unpack` and of tables rely on signed overflow, so it must wrap (CVE-2025-46817).
pub(crate) const COMPILER_FLAG: &str = "-fwrapv";

/// A file, a text that occurs exactly once in it, and its replacement, in which `$0` stands for that text.
#[rustfmt::skip]
pub(crate) const EDITS: &[(&str, &str, &str)] = &[
    // The server refuses to run scripts in a Lua without this mark.
    ("lbaselib.c", "static void base_open (lua_State *L) {", "$0 lua_pushboolean(L, 1); lua_setfield(L, LUA_REGISTRYINDEX, \"raftmap_edits\");"),

    // The name of a chunk stays on the stack while it is parsed, so that the collector cannot free it (CVE-2025-49844).
    ("lparser.c", "lexstate.buff = buff;", "$0 setsvalue2s(L, L->top, luaS_new(L, name)); incr_top(L);"),
    ("lparser.c", "z, luaS_new(L, name));", "z, rawtsvalue(L->top - 1));"),
    ("lparser.c", "close_func(&lexstate);", "$0 L->top--;"),

    // The length of a delimiter such as `[==[` must not overflow (CVE-2025-46819). The limit is that of a whole script.
    ("llex.c", "count++;", "if (++count > (1 << 20)) luaX_lexerror(ls, \"long string delimiter is too long\", 0);"),

    // The functions of `additions.h`, and their state in each engine.
    ("lstate.h", "} global_State;", "uint64_t checked_at; size_t unchecked_bytes; int is_out_of_memory, is_changed; uint64_t random_state; $0"),
    ("lstate.h", "#include \"lua.h\"", "#include <stdint.h>\n$0"),
    ("lstate.h", "#endif", "#include \"additions.h\"\n$0"),
    ("lstate.c", "g->gcdept = 0;", "$0 g->checked_at = 0; g->unchecked_bytes = 0; g->is_out_of_memory = 0; g->is_changed = 0; g->random_state = 0;"),

    // Lua takes its random numbers from the C library, where all threads share one generator.
    ("lmathlib.c", "#include \"lauxlib.h\"", "$0\n#include \"lstate.h\""),
    ("lmathlib.c", "(lua_Number)(rand()%RAND_MAX) / (lua_Number)RAND_MAX", "next_random(L)"),
    ("lmathlib.c", "srand(luaL_checkint", "seed_random(L, luaL_checkint"),

    // An engine notes when a script changes a library, a global variable or an environment. It is not used again then.
    ("lbaselib.c", "#include \"lualib.h\"", "$0\n#include \"lstate.h\"\n#include \"runs.h\""),
    ("lbaselib.c", "/* set global _G */", "register_run_functions(L); $0"),
    ("lbaselib.c", "static int luaB_setfenv (lua_State *L) {", "$0 G(L)->is_changed = 1;"),
    ("lobject.h", "struct Table *metatable;\n  TValue *array;", "lu_byte is_watched; $0"),
    ("ltable.c", "t->metatable = NULL;", "$0 t->is_watched = 0;"),
    ("ltable.c", "TValue *luaH_set (lua_State *L, Table *t, const TValue *key) {", "$0 G(L)->is_changed |= t->is_watched;"),
    ("ltable.c", "TValue *luaH_setnum (lua_State *L, Table *t, int key) {", "$0 G(L)->is_changed |= t->is_watched;"),
    ("lapi.c", "hvalue(obj)->metatable = mt;", "$0 G(L)->is_changed |= hvalue(obj)->is_watched;"),

    // Lua hashes only 32 bytes of a string. Long strings that differ little would collide, and take quadratic time.
    ("lstring.c", "step = (l>>5)+1;", "step = 1;"),
    ("lstring.c", "for (l1=l;", "for (l1=hash_end(str, l, &h);"),

    // The hook is due every few milliseconds, and after each allocated MiB. Each jump and each call checks that.
    ("lmem.c", "if (block == NULL && nsize > 0)", "if (nsize > osize) note_allocation(L, nsize - osize, !block); $0"),
    ("ldo.c", "ar.event = event;", "before_hook(L); $0"),
    ("ldo.c", "return PCRLUA;", "check_soon(L); $0"),
    ("ldo.c", "n = (*curr_func(L)->c.f)(L);", "check_now(L); $0"),
    ("lvm.c", "luai_threadyield(L);", "check_soon(L);"),
    // An error from the hook skips the handler of `xpcall`, which would run without the hook, and so without limits.
    ("ldebug.c", "if (L->errfunc != 0)", "if (L->errfunc != 0 && L->allowhook)"),

    // These loops of library functions can take long or leave much garbage, so they call the hook when it is due.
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
