//! A source and its standby never both take writes without the operator's consent.

use super::{answer, assert_has, standby_of, wait_for_mark};
use crate::import::backups::{is_refused, one_node};
use crate::import::files::text;
use crate::import::journal::{next_mark, source};
use crate::support::process::TempDir;
use crate::topology::moves::orders;

const PROMOTE: [&str; 2] = ["standby", "promote"];
const CANCEL: [&str; 2] = ["standby", "cancel"];

#[test]
#[ignore = "takes long"]
fn a_standby_is_promoted_only_once_its_source_is_silent() {
    let dirs = [(); 2].map(|()| TempDir::new());
    let folder = &dirs[0].path().join("backups");
    let nodes = source(&dirs[0], 1, folder, &[]);
    let standby = standby_of(&dirs[1], 1, folder);
    for verb in ["pause", "resume"] {
        orders(&standby, &["standby", verb]);
        let said = is_refused(&standby, &PROMOTE);
        assert_has(&said, "standby close");
        assert_has(&said, "add --allow-split-brain");
        assert_has(&answer(&standby[0], "SET lock west NX"), "LOADING");
    }
    assert_eq!(answer(&nodes[0], "SET lock east NX"), "OK");
    wait_for_mark(&standby, next_mark(&nodes));
    drop(nodes);
    orders(&standby, &PROMOTE);
    assert_eq!(answer(&standby[0], "GET lock"), "east");
}

#[test]
#[ignore = "takes long"]
fn a_closed_source_reopens_only_while_its_standby_follows() {
    let dirs = [(); 3].map(|()| TempDir::new());
    let folders = [0, 1].map(|at| dirs[at].path().join("backups"));
    let [east, west] = [0, 1].map(|at| source(&dirs[at], 1, &folders[at], &[]));
    let stranger = one_node(&dirs[2], 1);
    orders(
        &west,
        &["standby", "follow", "--wait", "--from", text(&folders[0])],
    );
    let (west_http, stranger_http) = (west[0].http(), stranger[0].http());
    let asking = |http| [&CANCEL[..], &["--standby", http]].concat();
    let assert_closed = |args: &[&str], why| {
        assert_has(&is_refused(&east, args), why);
        assert_has(&answer(&east[0], "SET lock east"), "LOADING");
    };

    orders(&east, &["standby", "close"]);
    assert_closed(&CANCEL, "--standby HOST:PORT");
    assert_closed(&asking(&stranger_http), "not a standby of this one");
    orders(&east, &asking(&west_http));
    assert_eq!(answer(&east[0], "SET kept 1"), "OK");

    orders(&east, &["standby", "close"]);
    orders(&west, &["standby", "promote", "--planned"]);
    assert_eq!(answer(&west[0], "GET kept"), "1");
    assert_closed(&CANCEL, "--allow-split-brain");
    assert_closed(&asking(&west_http), "not a standby of this one");

    // An empty source pauses the fail-back before its copy, so east still has its old keys.
    answer(&west[0], "FLUSHALL");
    next_mark(&west);
    orders(&west, &["backup", "base"]);
    let back = [
        "standby",
        "follow",
        "--replace",
        "--from",
        text(&folders[1]),
    ];
    assert_has(&orders(&east, &back), "PAUSED");
    assert_closed(&CANCEL, "both would take writes");
    orders(&east, &[&CANCEL[..], &["--allow-split-brain"]].concat());
    assert_eq!(answer(&east[0], "GET kept"), "1");
}
