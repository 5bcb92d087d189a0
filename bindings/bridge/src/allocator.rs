//! The allocator of the modules for Python and Node.

/// Makes mimalloc the allocator of the calling crate, which has to depend on it.
///
/// Each acquire makes many small allocations. With glibc's allocator, they take a tenth of the time
/// of an acquire and its release.
#[macro_export]
macro_rules! use_mimalloc {
    () => {
        #[global_allocator]
        static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

        // By default, the first allocation reserves 1 GiB, which counts against `ulimit -v` and `-d`.
        #[cfg(target_os = "linux")]
        #[allow(unsafe_code, reason = "mimalloc's crate has no safe way to set an option")]
        const _: () = {
            use std::ffi::{c_int, c_long};

            /// `mi_option_arena_reserve` in `mimalloc.h`.
            const ARENA_RESERVE: c_int = 23;
            /// The size of a segment, which is the least that mimalloc reserves for a thread.
            const ARENA_KIB: c_long = 32 << 10;

            unsafe extern "C" {
                fn mi_option_set_default(option: c_int, value: c_long);
            }

            extern "C" fn use_small_arenas() {
                // SAFETY: The call only writes to a static table, and no other thread can use this
                // library while it is being loaded.
                unsafe { mi_option_set_default(ARENA_RESERVE, ARENA_KIB) }
            }

            // The priority puts this before napi's constructors, which have none, and allocate.
            // SAFETY: The section holds pointers to C functions, and this one needs no runtime.
            #[unsafe(link_section = ".init_array.00200")]
            #[used]
            static AT_LOAD: extern "C" fn() = use_small_arenas;
        };
    };
}
