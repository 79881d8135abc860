//! Names the build for `kvorum --help`, so that a benchmark can say which one it ran.

use std::env;
use std::path::PathBuf;

fn main() {
    // Cargo tells no custom profile's name. But the directory is PROFILE/build/PACKAGE/out.
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let profile = out.iter().nth_back(3).unwrap_or_default().display();
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let guided = match flags.contains("profile-use") {
        true => "profile-guided ",
        false => "",
    };
    println!("cargo::rustc-env=BUILD_NAME={guided}{profile}");
    println!("cargo::rerun-if-changed=build.rs");
}
