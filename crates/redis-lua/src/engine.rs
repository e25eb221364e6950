//! Creates Lua engines, and runs scripts in them.

use std::any::Any;
use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::memory::meter;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::Request;

use super::call::{Call, Script, hash};
use super::deadline::Work;
use super::header::Header;
use super::host::Host;
use super::stack::on_large_stack;
use super::tables::{build, sequence};
use super::values::to_reply;
use super::{bits, budget, host, json, pack, structs};

/// The maximum number of engines that a thread keeps, and the memory that each may use between runs.
const KEPT_MAX: usize = 32;
const KEPT_BYTES_MAX: usize = 1 << 20;
/// So much of a message of `redis.log` is logged.
const LOG_BYTES_MAX: usize = 4096;

thread_local! {
    /// The engines of earlier batches, the latest one last.
    static KEPT: RefCell<Vec<Loaded>> = const { RefCell::new(Vec::new()) };
}

/// Runs the scripts of consecutive requests on the current thread.
///
/// A run never sees what another one has left in an engine. But creating one and compiling the script take much longer
/// than most scripts run, so the runs of one script by one user share it, until one changes a library or a global variable.
pub struct Interpreter {
    engines: Vec<Loaded>,
}

/// An engine with a compiled script.
struct Loaded {
    of: (Arc<Script>, Arc<dyn Any>),
    script: Function,
    /// Tells whether the last run has changed something that the next one would see.
    is_changed: Function,
    lua: Lua,
}

impl Interpreter {
    /// Takes the engines that this thread has kept. It gets them back on drop.
    pub fn of_this_thread() -> Self {
        Self { engines: KEPT.take() }
    }

    /// Runs a script. Returns its reply, the draft with its changes and, if `needs_undo`, the request that reverts a
    /// script that only pops. Fails if the script is stopped.
    pub fn run(
        &mut self,
        call: &Arc<Call>,
        host: Rc<dyn Host>,
        draft: Draft,
        needs_undo: bool,
    ) -> Result<(Reply, Draft, Option<Request>), Refusal> {
        let (began, _of_earlier_units) = (Instant::now(), meter::take_thread_need());
        let result = on_large_stack(|| self.load_and_run(call, host, draft, needs_undo));
        call.script.pace.record(began.elapsed(), meter::take_thread_need());
        result.map_err(no_engine)?
    }

    fn load_and_run(
        &mut self,
        call: &Arc<Call>,
        host: Rc<dyn Host>,
        draft: Draft,
        needs_undo: bool,
    ) -> Result<(Reply, Draft, Option<Request>), Refusal> {
        let _budget = budget::begin(draft.limits());
        let loaded = match self.load(call, host.user()) {
            Ok(loaded) => loaded,
            Err(refusal) => return Ok((Reply::Error(refusal.0), draft, None)),
        };
        let run = || evaluate(&loaded.lua, &loaded.script, call);
        let result = host::with_script(draft, host, (call, needs_undo), run)?;
        let is_small = || loaded.lua.used_memory() <= KEPT_BYTES_MAX;
        // A stop can leave an engine that fails at every instruction.
        let is_as_new = budget::stopped().is_none() && !loaded.is_changed.call(()).unwrap_or(true);
        if is_as_new && (is_small() || (loaded.lua.gc_collect().is_ok() && is_small())) {
            self.engines.drain(..(self.engines.len() + 1).saturating_sub(KEPT_MAX));
            self.engines.push(loaded);
        }
        Ok(result)
    }

    fn load(&mut self, call: &Call, user: Arc<dyn Any>) -> Result<Loaded, Refusal> {
        let is_same = |Loaded { of: (script, owner), .. }: &Loaded| {
            Arc::ptr_eq(owner, &user)
                && (Arc::ptr_eq(script, &call.script) || script.source == call.script.source)
        };
        if let Some(index) = self.engines.iter().rposition(is_same) {
            let loaded = self.engines.remove(index);
            json::reset(&loaded.lua).map_err(no_engine)?;
            return Ok(loaded);
        }
        let (lua, of) = (engine().map_err(no_engine)?, (Arc::clone(&call.script), user));
        let is_changed = lua.named_registry_value("raftmap_is_changed").map_err(no_engine)?;
        Ok(Loaded { of, script: compile(&lua, &call.script.code)?, is_changed, lua })
    }
}

impl Drop for Interpreter {
    fn drop(&mut self) {
        KEPT.set(std::mem::take(&mut self.engines));
    }
}

/// `redis.log`. Any user can call it in a loop, so its lines are for debugging only.
fn log(lua: &Lua, (level, words): (u8, Variadic<Value>)) -> mlua::Result<()> {
    const LEVEL_MAX: u8 = 3;
    if level > LEVEL_MAX || words.is_empty() {
        return Err(mlua::Error::runtime("redis.log() requires a level and a message"));
    }
    if tracing::enabled!(tracing::Level::DEBUG) {
        let mut text = Vec::new();
        for word in words.into_iter().filter_map(|word| lua.coerce_string(word).ok().flatten()) {
            text.extend(word.as_bytes().iter().chain(b" ").take(LOG_BYTES_MAX - text.len()));
        }
        tracing::debug!(
            level,
            text = String::from_utf8_lossy(&text).trim_end(),
            "a script has called redis.log"
        );
    }
    Ok(())
}

fn failed(call: &Call, message: &str) -> Reply {
    let first = message.lines().next().unwrap_or_default().trim_start_matches("runtime error: ");
    Reply::Error(format!("ERR {first} script: {}", call.script.hash).into())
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
pub fn check(source: &Bytes) -> Result<(), Refusal> {
    let (_, code) = Header::parse(source)?;
    compile(&edited_lua(StdLib::NONE, LuaOptions::default()).map_err(no_engine)?, &code).map(drop)
}

/// Runs one of the checks in `round_trips.lua`, for fuzzing.
///
/// # Panics
/// If the check fails.
pub fn round_trip(check: &str, input: &[u8]) {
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

fn no_engine(error: impl Display) -> Refusal {
    Refusal(format!("ERR cannot start a script: {error}").into())
}

/// Runs a script within the budget of this thread. Fails if it is stopped.
pub(super) fn evaluate(lua: &Lua, script: &Function, call: &Call) -> Result<Reply, Refusal> {
    let reply = reply_of(lua, script, call).unwrap_or_else(|error| {
        if matches!(error, mlua::Error::MemoryError(_)) {
            budget::out_of_memory();
        }
        failed(call, &error.to_string())
    });
    budget::stopped().map_or(Ok(reply), Err)
}

fn reply_of(lua: &Lua, script: &Function, call: &Call) -> mlua::Result<Reply> {
    budget::enforce(lua)?;
    let strings = |all: &[Bytes]| sequence(lua, all.iter().map(|word| lua.create_string(word)));
    let globals = lua.globals();
    let bytes = call.keys.iter().chain(&call.arguments).map(|word| size_of_val(word) + word.len()).sum();
    budget::earn(Work { items: 0, bytes }, Duration::ZERO);
    build(lua, bytes, || {
        globals.raw_set("KEYS", strings(&call.keys)?)?;
        globals.raw_set("ARGV", strings(&call.arguments)?)
    })?;
    let run: Function = lua.named_registry_value("run")?;
    let (is_done, value): (bool, Value) = run.call((script, fastrand::u64(..1 << 48)))?;
    if is_done {
        return to_reply(&value, host::version(), 0, &mut 0);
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

/// Fails if the program is linked to a Lua without `lua/edits.rs`, in which scripts could evade their limits.
fn edited_lua(libraries: StdLib, options: LuaOptions) -> mlua::Result<Lua> {
    let lua = Lua::new_with(libraries, options)?;
    if !lua.named_registry_value::<bool>("raftmap_edits")? {
        return Err(mlua::Error::runtime("this program is linked to a Lua that raftmap did not build"));
    }
    Ok(lua)
}

pub(super) fn engine() -> mlua::Result<Lua> {
    // After a panic, the draft may be half changed, so the script must not go on.
    let options = LuaOptions::default().catch_rust_panics(false);
    let lua = edited_lua(StdLib::TABLE | StdLib::STRING | StdLib::MATH, options)?;
    budget::limit_allocations(&lua)?;
    let globals = lua.globals();
    let redis = lua.create_table()?;
    redis.raw_set("raw", lua.create_function(host::run_command)?)?;
    redis.raw_set("protocol", lua.create_function(host::set_protocol)?)?;
    redis.raw_set("stop", lua.create_function(|_, reason: String| Err::<(), _>(budget::stop(&reason)))?)?;
    redis.raw_set("may_run", lua.create_function(host::may_run)?)?;
    redis.raw_set("sha1hex", lua.create_function(|_, text: LuaString| Ok(hash(&text.as_bytes())))?)?;
    redis.raw_set("log", lua.create_function(log)?)?;
    globals.raw_set("redis", redis)?;
    globals.raw_set("cjson", json::library(&lua)?)?;
    globals.raw_set("cmsgpack", pack::library(&lua)?)?;
    globals.raw_set("struct", structs::library(&lua)?)?;
    globals.raw_set("bit", bits::library(&lua)?)?;
    let os = lua.create_table()?;
    let began = Instant::now();
    os.raw_set("clock", lua.create_function(move |_, ()| Ok(began.elapsed().as_secs_f64()))?)?;
    globals.raw_set("os", os)?;
    let [watch, begin] =
        ["raftmap_watch", "raftmap_begin"].map(|name| lua.named_registry_value::<Function>(name));
    let run: Function = lua.load(prelude(&lua)?).set_mode(ChunkMode::Binary).call((watch?, begin?))?;
    lua.set_named_registry_value("run", run)?;
    Ok(lua)
}
