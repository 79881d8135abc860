//! The programs in `examples/`, as a reader runs them.

use std::env;
use std::path::Path;

use crate::packages::python_with;
use crate::support::process::{BUILT, free_port};

#[test]
#[ignore = "needs Python"]
fn the_examples_end_as_they_promise() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let path = format!(
        "{}:{}",
        Path::new(BUILT).parent().unwrap().display(),
        env::var("PATH").unwrap()
    );
    for (name, last_words) in [
        ("job_queue.py", "all 300 jobs ran exactly once\n"),
        ("transfers.py", "with a total of 2000\n"),
        (
            "documents.py",
            "running shoes\nduring the sale: shoes for long runs, running shoes\n",
        ),
    ] {
        let mut python = python_with(&["redis==8.2.1"]);
        let output = python
            .env("PATH", &path)
            .arg(folder.join(name))
            .arg(free_port(4).to_string())
            .output()
            .unwrap();
        assert!(
            output.status.success() && output.stdout.ends_with(last_words.as_bytes()),
            "{name}: {output:?}"
        );
    }
}
