//! Creates Lua engines, and runs scripts in them.

use std::cell::RefCell;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::debug::Debug;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use tokio::runtime::Handle;

use super::call::Call;
use super::header::Header;
use super::tables::sequence;
use super::values::to_reply;
use super::{MEMORY_BYTES_MAX, bits, hash, host, json, pack, structs};
use crate::draft::Draft;
use crate::map::MapError;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::shared::Shared;

/// How many instructions run between two checks of the time.
const CHECK_INTERVAL: u32 = 10_000;
/// The error that ends a script whose time is used up.
const TIMED_OUT: &str = "the script has timed out";

/// The maximum number of engines that an interpreter keeps, and the memory that each may use between runs.
const KEPT_MAX: usize = 8;
const KEPT_BYTES_MAX: usize = 4 << 20;

thread_local! {
    /// An unused engine, created in advance.
    static NEXT_ENGINE: RefCell<Option<Lua>> = const { RefCell::new(None) };
}

/// Runs the scripts of consecutive requests on the current thread, which may block.
///
/// A script never sees what another script or another user has left in an engine. But creating one takes much longer
/// than most scripts run, so the runs of one script by one user share it.
pub(crate) struct Interpreter {
    shared: Arc<Shared>,
    runtime: Handle,
    kept: Vec<Loaded>,
}

/// An engine with a compiled script.
struct Loaded {
    call: Arc<Call>,
    script: Function,
    lua: Lua,
}

impl Interpreter {
    pub(crate) fn new(shared: Arc<Shared>, runtime: Handle) -> Self {
        Self { shared, runtime, kept: Vec::new() }
    }

    /// Runs a script. Returns its reply, and the draft with its changes.
    pub(crate) fn run(&mut self, call: &Arc<Call>, draft: Draft) -> Result<(Reply, Draft), MapError> {
        let loaded = match self.load(call) {
            Ok(loaded) => loaded,
            Err(refusal) => return Ok((Reply::Error(refusal.0), draft)),
        };
        let run = || evaluate(&loaded, call).unwrap_or_else(|error| failed(call, &error.to_string()));
        let result = host::with_script(draft, (&self.shared, &self.runtime), call, run)?;
        if self.kept.len() < KEPT_MAX && loaded.lua.used_memory() <= KEPT_BYTES_MAX {
            self.kept.push(loaded);
        }
        Ok(result)
    }

    fn load(&mut self, call: &Arc<Call>) -> Result<Loaded, Refusal> {
        let is_same =
            |kept: &Loaded| kept.call.source == call.source && Arc::ptr_eq(&kept.call.rights, &call.rights);
        if let Some(index) = self.kept.iter().position(is_same) {
            let loaded = self.kept.swap_remove(index);
            json::reset(&loaded.lua).map_err(no_engine)?;
            return Ok(loaded);
        }
        let lua = NEXT_ENGINE.take().map_or_else(engine, Ok).map_err(no_engine)?;
        Ok(Loaded { call: Arc::clone(call), script: compile(&lua, &call.code)?, lua })
    }
}

/// Creates the engine for the next script on this thread.
pub(crate) fn prepare() {
    NEXT_ENGINE.with_borrow_mut(|next| *next = next.take().or_else(|| engine().ok()));
}

/// Raises an error at every following instruction. A single error would not be enough, because the script could catch
/// it, also in other coroutines.
fn raise_timeout(lua: &Lua, _: &Debug<'_>) -> mlua::Result<VmState> {
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(1), raise_timeout)?;
    Err(mlua::Error::runtime(TIMED_OUT))
}

fn failed(call: &Call, message: &str) -> Reply {
    let first = message.lines().next().unwrap_or_default().trim_start_matches("runtime error: ");
    Reply::Error(format!("ERR {first} script: {}", hash(&call.source)).into())
}

pub(super) fn compile(lua: &Lua, code: &[u8]) -> Result<Function, Refusal> {
    let script = lua.load(code).set_name("@user_script").set_mode(ChunkMode::Text);
    script.into_function().map_err(|error| {
        let error = error.to_string();
        let first = error.lines().next().unwrap_or_default().trim_start_matches("syntax error: ");
        Refusal(format!("ERR Error compiling script (new function): {first}").into())
    })
}

/// Checks that a script can be compiled.
pub(crate) fn check(source: &Bytes) -> Result<(), Refusal> {
    let (_, code) = Header::parse(source)?;
    compile(&Lua::new_with(StdLib::NONE, LuaOptions::default()).map_err(no_engine)?, &code).map(drop)
}

/// Runs one of the checks in `round_trips.lua`, for fuzzing.
///
/// # Panics
/// If the check fails.
pub(crate) fn round_trip(check: &str, input: &[u8]) {
    fn load() -> mlua::Result<(Table, Lua)> {
        let lua = engine()?;
        Ok((lua.load(include_str!("round_trips.lua")).eval()?, lua))
    }
    thread_local! {
        /// Creating an engine takes much longer than a check.
        static CHECKS: (Table, Lua) = load().expect("the checks are valid code");
    }
    CHECKS.with(|(checks, lua)| {
        let run = || checks.raw_get::<Function>(check)?.call(lua.create_string(input)?);
        let (before, after): (Option<LuaString>, Option<LuaString>) = run().expect("the check passes");
        assert_eq!(before, after, "values round-trip through their encoding");
    });
}

fn no_engine(error: mlua::Error) -> Refusal {
    Refusal(format!("ERR cannot start a script: {error}").into())
}

fn evaluate(Loaded { lua, script, .. }: &Loaded, call: &Call) -> mlua::Result<Reply> {
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(CHECK_INTERVAL), |lua, debug| {
        if host::is_timed_out() { raise_timeout(lua, debug) } else { Ok(VmState::Continue) }
    })?;
    let strings = |all: &[Bytes]| sequence(lua, all.iter().map(|word| lua.create_string(word)));
    let globals = lua.globals();
    globals.raw_set("KEYS", strings(&call.keys)?)?;
    globals.raw_set("ARGV", strings(&call.arguments)?)?;
    let run: Function = lua.named_registry_value("run")?;
    let (is_done, value): (bool, Value) = run.call(script)?;
    if is_done {
        return to_reply(&value, 0, &mut 0);
    }
    Ok(match &value {
        Value::Table(table) => match table.raw_get::<LuaString>("err") {
            Ok(error) => Reply::Error(error.to_string_lossy().into()),
            Err(_) => failed(call, "the script failed"),
        },
        Value::String(message) => failed(call, &message.to_string_lossy()),
        other => failed(call, &other.to_string()?),
    })
}

/// The bytecode of `prelude.lua`. Compiling it for each engine would take longer than most scripts run.
fn prelude(lua: &Lua) -> mlua::Result<&'static [u8]> {
    static BYTECODE: OnceLock<Vec<u8>> = OnceLock::new();
    if let Some(bytecode) = BYTECODE.get() {
        return Ok(bytecode);
    }
    let compiled = lua.load(include_str!("prelude.lua")).set_name("=prelude").into_function()?;
    // Errors need its line numbers and the names of its variables.
    Ok(BYTECODE.get_or_init(|| compiled.dump(false)))
}

pub(super) fn engine() -> mlua::Result<Lua> {
    // After a panic, the draft may be half changed, so the script must not go on.
    let options = LuaOptions::default().catch_rust_panics(false);
    let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, options)?;
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    let globals = lua.globals();
    let redis = lua.create_table()?;
    redis.raw_set("raw", lua.create_function(host::run_command)?)?;
    redis.raw_set("protocol", lua.create_function(host::set_protocol)?)?;
    redis.raw_set("timed_out", TIMED_OUT)?;
    redis.raw_set("may_run", lua.create_function(host::may_run)?)?;
    redis.raw_set("sha1hex", lua.create_function(|_, text: LuaString| Ok(hash(&text.as_bytes())))?)?;
    globals.raw_set("redis", redis)?;
    globals.raw_set("cjson", json::library(&lua)?)?;
    globals.raw_set("cmsgpack", pack::library(&lua)?)?;
    globals.raw_set("struct", structs::library(&lua)?)?;
    globals.raw_set("bit", bits::library(&lua)?)?;
    let os = lua.create_table()?;
    let began = Instant::now();
    os.raw_set("clock", lua.create_function(move |_, ()| Ok(began.elapsed().as_secs_f64()))?)?;
    globals.raw_set("os", os)?;
    let run: Function = lua.load(prelude(&lua)?).set_mode(ChunkMode::Binary).call(())?;
    lua.set_named_registry_value("run", run)?;
    Ok(lua)
}
