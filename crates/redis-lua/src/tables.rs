//! Builds Lua tables.

use mlua::{Function, IntoLua, Lua, Table};

use super::budget;

const SMALL_BYTES_MAX: usize = 16 << 10;

/// Creates Lua values from data of this size. `create` must run no Lua code.
///
/// Under a memory limit, `mlua` protects each step with a call, which takes longer than the step. So the limit is
/// lifted for small values.
pub(super) fn build<T>(lua: &Lua, bytes: usize, create: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    if bytes > SMALL_BYTES_MAX {
        budget::make_room(lua, bytes)?;
        return create();
    }
    lua.set_memory_limit(0)?;
    let created = create();
    budget::limit_allocations(lua)?;
    created
}

/// Creates a Lua list. Adding values one by one keeps few of them on the engine's stack.
pub(super) fn sequence<T: IntoLua>(
    lua: &Lua,
    values: impl Iterator<Item = mlua::Result<T>>,
) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(values.size_hint().0.min(SMALL_BYTES_MAX), 0)?;
    for value in values {
        table.raw_push(value?)?;
    }
    Ok(table)
}

/// Creates a table of functions for a library.
pub(super) fn table<const N: usize>(lua: &Lua, functions: [(&str, Function); N]) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, function) in functions {
        table.raw_set(name, function)?;
    }
    Ok(table)
}

/// Adds a result of a function. The script's limit of memory does not cover these, and Lua takes no more anyway.
pub(super) fn push_result(results: &mut Vec<mlua::Value>, value: mlua::Value) -> mlua::Result<()> {
    const RESULTS_MAX: usize = 8000;
    if results.len() >= RESULTS_MAX {
        return Err(mlua::Error::runtime("too many results to unpack"));
    }
    results.push(value);
    Ok(())
}
