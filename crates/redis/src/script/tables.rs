//! Builds Lua tables.

use mlua::{Function, IntoLua, Lua, Table};

/// Creates a Lua list. Adding values one by one keeps few of them on the engine's stack.
pub(super) fn sequence<T: IntoLua>(
    lua: &Lua,
    values: impl Iterator<Item = mlua::Result<T>>,
) -> mlua::Result<Table> {
    let table = lua.create_table()?;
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
