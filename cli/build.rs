//! What depends on the system and the profile that the programs are built for.

use std::env;

fn main() {
    let os = env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    println!("cargo::rerun-if-env-changed=SDKROOT");
    // Cargo cannot make a feature the default for one system only.
    println!("cargo::rustc-check-cfg=cfg(has_glommio)");
    if os == "linux" && cfg!(feature = "glommio") {
        println!("cargo::rustc-cfg=has_glommio");
    }
    println!("cargo::rustc-check-cfg=cfg(unoptimised)");
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimised");
    }
    if os == "macos" {
        link_without_sdk();
    }
}

/// Lets the tools for macOS link on other systems, without Apple's SDK.
///
/// The client of object stores depends on a crate that asks CoreFoundation for the time zone. A linker needs only
/// the framework's path on a Mac and the names of the functions that are called. `macos/` lists those.
fn link_without_sdk() {
    let has_sdk = cfg!(target_os = "macos") || env::var_os("SDKROOT").is_some();
    if !has_sdk {
        println!("cargo::rustc-link-search=framework={}/macos", env!("CARGO_MANIFEST_DIR"));
    }
}
