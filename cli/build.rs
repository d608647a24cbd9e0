//! Lets the tools for macOS link on other systems, without Apple's SDK.
//!
//! The client of object stores depends on a crate that asks CoreFoundation for the time zone. A linker needs only
//! the framework's path on a Mac and the names of the functions that are called. `macos/` lists those.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=SDKROOT");
    let for_macos = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos");
    let has_sdk = cfg!(target_os = "macos") || env::var_os("SDKROOT").is_some();
    if for_macos && !has_sdk {
        println!("cargo::rustc-link-search=framework={}/macos", env!("CARGO_MANIFEST_DIR"));
    }
}
