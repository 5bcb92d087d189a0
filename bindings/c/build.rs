//! Gives the shared library its name for the run-time linker.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let target = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if target == "linux" {
        // The soname's number is that of `fencelock_abi_version`.
        println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,libfencelock.so.0");
        // The library must not be unloaded while its threads run.
        println!("cargo::rustc-cdylib-link-arg=-Wl,-z,nodelete");
    } else if target == "macos" {
        // Programs would otherwise look for it in the folder in which it was built.
        println!("cargo::rustc-cdylib-link-arg=-Wl,-install_name,@rpath/libfencelock.dylib");
    }
}
