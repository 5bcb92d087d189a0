//! Finds the functions of libuv in the program that has loaded this module.

/// Declares libuv's functions, and `is_available`. The dynamic linker resolves them when it loads
/// us.
#[cfg(unix)]
macro_rules! libuv {
    ($($functions:tt)*) => {
        unsafe extern "C" { $($functions)* }

        fn is_available() -> bool {
            true
        }
    };
}

/// Declares libuv's functions, and `is_available`: call none of them unless that returns true.
///
/// Windows needs the executable's file name at link time, but `node.exe` may be renamed. So each
/// function is looked up at its first call.
#[cfg(windows)]
macro_rules! libuv {
    ($(fn $name:ident($($argument:ident: $kind:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        $(unsafe fn $name($($argument: $kind),*) $(-> $result)? {
            type Function = unsafe extern "C" fn($($kind),*) $(-> $result)?;
            static FOUND: std::sync::LazyLock<usize> =
                std::sync::LazyLock::new(|| $crate::symbols::find(stringify!($name)));
            // SAFETY: `is_available` has found the function, and libuv's header gives it this type.
            unsafe { std::mem::transmute::<usize, Function>(*FOUND)($($argument),*) }
        })*

        fn is_available() -> bool {
            [$(stringify!($name)),*].into_iter().all(|name| $crate::symbols::find(name) != 0)
        }
    };
}

pub(crate) use libuv;

/// The address of a function in the program, or in the library of an embedded Node; 0 if it has none.
#[cfg(windows)]
#[expect(unsafe_code, reason = "modules have no safe interface")]
pub(crate) fn find(name: &str) -> usize {
    use windows_sys::Win32::System::LibraryLoader::{GetModuleHandleA, GetProcAddress};
    let name = format!("{name}\0");
    let found = [std::ptr::null(), c"libnode.dll".as_ptr()].into_iter().find_map(|file| {
        // SAFETY: both names end in NUL, and null stands for the program.
        unsafe {
            let module = GetModuleHandleA(file.cast());
            if module.is_null() { None } else { GetProcAddress(module, name.as_ptr()) }
        }
    });
    found.map_or(0, |function| function as usize)
}
