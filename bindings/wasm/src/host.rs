//! The functions that the module imports from the host.
#![expect(unsafe_code, reason = "the host is given addresses")]

use std::cell::RefCell;
use std::panic;
use std::path::Path;

use fencelock::portable::HostFunctions;

mod imports {
    #[link(wasm_import_module = "host")]
    unsafe extern "C" {
        pub(super) fn random(to: *mut u8, count: usize);
        pub(super) fn read(path: *const u8, length: usize, to: *mut u8, capacity: usize) -> i32;
        pub(super) fn panicked(text: *const u8, length: usize);
    }
}

#[cfg(not(feature = "all-backends"))]
pub(crate) fn host_functions() -> HostFunctions {
    HostFunctions::for_redis(random, read)
}

#[cfg(feature = "all-backends")]
pub(crate) fn host_functions() -> HostFunctions {
    use crate::environment::{Fact, fact, metadata, unix_time, variable};
    let platform = fencelock::portable::Platform {
        random: || Ok(random()),
        read,
        metadata,
        variable: |name| variable(name).map(Into::into),
        home: || fact(Fact::Home).map(Into::into),
        user: || fact(Fact::User),
        host_name: || fact(Fact::HostName),
        process_id: || fact(Fact::ProcessId)?.parse().ok(),
        is_windows: fact(Fact::System).is_some_and(|system| system == "windows"),
    };
    HostFunctions { random, unix_time, platform }
}

/// A buffer of unused random bytes, as a call to the host costs more than making a token. Buffering
/// is safe here, since a WebAssembly instance never forks.
struct Pool {
    bytes: [u8; 512],
    used: usize,
}

thread_local! {
    static POOL: RefCell<Pool> = const { RefCell::new(Pool { bytes: [0; 512], used: 512 }) };
}

fn random() -> u128 {
    POOL.with_borrow_mut(|pool| {
        if pool.used == pool.bytes.len() {
            // SAFETY: the host writes to exactly these bytes.
            unsafe { imports::random(pool.bytes.as_mut_ptr(), pool.bytes.len()) };
            pool.used = 0;
        }
        let mut bits = [0; 16];
        let next = &mut pool.bytes[pool.used..pool.used + 16];
        bits.copy_from_slice(next);
        next.fill(0);
        pool.used += 16;
        u128::from_le_bytes(bits)
    })
}

/// Reads at most `max_len` bytes of a file.
fn read(path: &Path, max_len: usize) -> Result<Vec<u8>, String> {
    let path = path.to_string_lossy();
    let mut capacity = max_len.min(16 * 1024);
    loop {
        let mut bytes = vec![0; capacity];
        // SAFETY: the host reads the path, and writes to these bytes.
        let count =
            unsafe { imports::read(path.as_ptr(), path.len(), bytes.as_mut_ptr(), bytes.len()) };
        if count < 0 {
            bytes.truncate(usize::try_from(-1 - i64::from(count)).unwrap_or(0));
            return Err(String::from_utf8_lossy(&bytes).into_owned());
        }
        let count = usize::try_from(count).unwrap_or(0);
        if count < capacity || capacity == max_len {
            bytes.truncate(count);
            return Ok(bytes);
        }
        capacity = (capacity * 8).min(max_len);
    }
}

/// Installs a hook that reports a panic's message to the host before the call traps.
pub(crate) fn install_panic_hook() {
    panic::set_hook(Box::new(|panic| {
        let text = panic.to_string();
        // SAFETY: the host reads the text.
        unsafe { imports::panicked(text.as_ptr(), text.len()) };
    }));
}
