//! Packages of other languages, fetched once into the build directory. The tests of the binary use this file
//! too.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The directory with these packages. `installer` takes a directory and the packages as its last arguments.
pub(crate) fn installed(mut installer: Command, packages: &[&str]) -> PathBuf {
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join(packages.join("-"));
    fs::create_dir_all(&place).expect("a directory");
    let lock = File::create(place.join("lock")).expect("a lock file");
    lock.lock().expect("the lock");
    let (partial, whole) = (place.join("partial"), place.join("whole"));
    if !whole.exists() {
        let _ = fs::remove_dir_all(&partial);
        fs::create_dir(&partial).expect("a directory");
        installer.arg(&partial).args(packages).stdin(Stdio::null());
        let output = installer.output();
        assert!(
            output.as_ref().is_ok_and(|output| output.status.success()),
            "{installer:?}: {output:?}"
        );
        fs::rename(&partial, &whole).expect("renamed");
    }
    whole
}

/// A Python with these packages.
pub(crate) fn python_with(packages: &[&str]) -> Command {
    let mut pip = Command::new("python3");
    pip.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-compile",
        "--target",
    ]);
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", installed(pip, packages));
    // Compiled modules stay out of the source tree.
    python.env(
        "PYTHONPYCACHEPREFIX",
        Path::new(env!("CARGO_TARGET_TMPDIR")).join("pycache"),
    );
    python
}
