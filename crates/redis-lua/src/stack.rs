//! The stack of scripts. Any thread can run them, however small its own stack is.

use std::cell::Cell;
use std::io;

use corosensei::on_stack;
use corosensei::stack::DefaultStack;

/// Lua's C code is recursive, and a stack overflow would end the server. It nests up to 200 calls of about 10 KiB, and
/// `prelude.lua` limits the recursion of patterns. Only the pages that a script uses take memory.
const STACK_BYTES: usize = 32 << 20;

thread_local! {
    static STACK: Cell<Option<DefaultStack>> = const { Cell::new(None) };
}

/// Calls `run` on a stack that is large enough for any script.
pub(super) fn on_large_stack<T>(run: impl FnOnce() -> T) -> io::Result<T> {
    let mut stack = STACK.take().map_or_else(|| DefaultStack::new(STACK_BYTES), Ok)?;
    let result = on_stack(&mut stack, run);
    STACK.set(Some(stack));
    Ok(result)
}
