//! The memory allocator, and its settings for a server.

use std::env;
use std::ffi::c_long;
use std::path::Path;

use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult, mi_option_purge_delay};
use raftmap_node::front::Allocator;

/// Memory is often freed on another thread than the one that allocated it. glibc's allocator takes a lock for that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc returns freed memory only when more is freed after its delay. A large write frees its draft, and then only
/// allocates, so both would be in memory at once.
pub(super) const CONTROL: Allocator = Allocator { adapt_to, purge: || mimalloc::collect(true) };

/// How long the allocator keeps freed memory. A second is faster than less, but under load it can then hold about as
/// much again as the server uses.
fn purge_delay_ms(limit_bytes: usize) -> c_long {
    match limit_bytes >> 20 {
        ..768 => 0,
        768..2048 => 20,
        _ => 1000,
    }
}

/// If this is a server, fits the allocator to its memory.
pub(crate) fn adapt_to_memory() {
    if env::args_os().take(2).any(|word| Path::new(&word).ends_with("etcd") || word == "serve") {
        // Under the load of Kubernetes, huge pages take a quarter more memory, and the rates are the same.
        raftmap_os::memory::refuse_huge_pages();
        adapt_to(raftmap_node::memory::limit_bytes());
    }
}

fn adapt_to(limit_bytes: usize) {
    configure(limit_bytes, |variable| env::var_os(variable).is_some());
}

/// Leaves the options alone whose variable the user has set.
fn configure(limit_bytes: usize, is_set: impl Fn(&str) -> bool) {
    for (variable, option, value) in [
        ("MIMALLOC_PURGE_DELAY", mi_option_purge_delay, purge_delay_ms(limit_bytes)),
        // It multiplies that delay.
        ("MIMALLOC_ARENA_PURGE_MULT", mi_option_arena_purge_mult, 1),
        // Otherwise, only whole ranges of 2 MiB would be returned.
        ("MIMALLOC_ALLOW_THP", mi_option_allow_thp, 0),
    ] {
        if !is_set(variable) {
            mimalloc::option_set(option, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use mimalloc::option_get;

    use super::*;

    #[test]
    fn with_less_memory_freed_memory_is_returned_sooner_unless_the_user_decides() {
        let delay_ms = |mib: usize, is_set| {
            configure(mib << 20, |_| is_set);
            option_get(mi_option_purge_delay) * option_get(mi_option_arena_purge_mult)
        };
        assert_eq!([512, 1024, 4096].map(|mib| delay_ms(mib, false)), [0, 20, 1000]);
        assert_eq!(delay_ms(512, true), 1000);
        assert_eq!(option_get(mi_option_allow_thp), 0);
    }
}
