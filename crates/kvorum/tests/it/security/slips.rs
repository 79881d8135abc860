//! No help, error or log repeats a password or a secret that the user has put in a wrong place.

use std::fs;
use std::process::Command;

use crate::clients::libraries::run;
use crate::support::process::{TempDir, kvorum};

/// Runs a command that must fail. Its output must contain `hint`, and not the password, `hush`.
fn assert_hushed(command: &mut Command, hint: &str) {
    let said = run(command).expect_err("refused");
    assert!(
        said.contains(hint) && !said.contains("hush"),
        "{command:?}: {said}"
    );
}

#[test]
fn a_wrong_configuration_is_described_without_its_text() {
    let dir = TempDir::new();
    let file = dir.path().join("node.toml");
    for (text, hint) in [
        (
            "password = hush",
            "line 2 (password): write it once, in single quotes",
        ),
        ("password = \"hush", "line 2 (password)"),
        ("password = \"hush\\y\"", "line 2 (password)"),
        ("password = \"a\"hush\"", "line 2 (password)"),
        ("password: hush", "line 2 (password)"),
        ("password = 'a'\npassword = 'hush'", "line 3 (password)"),
        ("password = [\"hush\"]", "line 2 (password)"),
        ("password =\nhush", "line 3"),
        ("pasword = \"hush\"", "line 2: unknown field `pasword`"),
        ("requirepass hush", "line 2"),
        ("hush", "line 2"),
        (
            "http-login = \"me:hush\"",
            "line 2 (http-login): expected a boolean",
        ),
        ("join = \"redis://:hush@a:1\"", "line 2 (join)"),
        ("join = [\"hush@a:1\"]", "--join takes HOST:PORT"),
        ("listen = \"redis://:hush@a:1\"", "line 2 (listen)"),
        ("tls-cert = 'a'\ntls-key = '-----BEGIN hush'", "cannot read"),
    ] {
        fs::write(&file, format!("max-clients = 9\n{text}\n")).expect("written");
        assert_hushed(
            kvorum(&["node", "--config"])
                .arg(&file)
                .current_dir(dir.path()),
            hint,
        );
    }
    fs::write(&file, "password = 7731").expect("written");
    let said = run(kvorum(&["node", "--config"]).arg(&file)).expect_err("refused");
    assert!(
        said.contains("(password)") && !said.contains("`7731`"),
        "{said}"
    );
}

#[test]
fn a_wrong_source_of_an_import_is_not_repeated() {
    for url in [
        "redis://:hush@127.0.0.1:1/x",
        "reddis://me:hush@127.0.0.1:1",
        "redis:/:hush@127.0.0.1:1",
        "hush@127.0.0.1:1",
        "redis://:hush%@127.0.0.1:1",
        "redis://:a hush@",
        "redis://me:hush",
        "redis://127.0.0.1:1@me:hush",
        "redis://127.0.0.1:1?password=hush",
        "127.0.0.1:1,password=hush",
    ] {
        let check = || kvorum(&["ctl", "import", "--check"]);
        assert_hushed(
            check().env("KVORUM_IMPORT_FROM", url),
            "give it as redis://[[USER:]PASSWORD@]HOST",
        );
        assert_hushed(check().arg(format!("--from={url}")), "give it as redis://");
        assert_hushed(check().arg(url), "unexpected argument");
    }
}

#[test]
fn wrong_arguments_are_not_repeated_if_they_may_hold_a_password() {
    let dir = TempDir::new();
    for (words, hint) in [
        (
            "ctl status --cluster redis://:hush@127.0.0.1:1",
            "--cluster takes HOST:PORT",
        ),
        (
            "ctl --cluster 127.0.0.1:1,password=hush shards list",
            "--cluster takes HOST:PORT",
        ),
        (
            "ctl init --nodes hush@127.0.0.1:1",
            "--nodes takes HOST:PORT",
        ),
        ("ctl redis://:hush@127.0.0.1:1", "unrecognized subcommand"),
        (
            "node --join redis://:hush@127.0.0.1:1",
            "--join takes HOST:PORT",
        ),
        (
            "node --listen redis://:hush@127.0.0.1:1",
            "is not HOST:PORT",
        ),
        ("node --password two hush", "unexpected argument"),
        ("node --password=two hush", "unexpected argument"),
        ("node --password --hush", "error"),
        ("node password=hush", "unexpected argument"),
        (
            "router --cluster :hush@127.0.0.1:1",
            "--cluster takes HOST:PORT",
        ),
        (
            "mr list --cluster redis://:hush@127.0.0.1:1",
            "--cluster takes HOST:PORT",
        ),
        (
            "mr run --app=wc --output=o --input=kv://:hush@127.0.0.1:1",
            "set KVORUM_USER",
        ),
        (
            "mr run --app=wc --output=o --input=kv://127.0.0.1:1/?password=hush",
            "is not expected",
        ),
        (
            "mr run --app=wc --output=o --input=redis://:hush@127.0.0.1:1",
            "127.0.0.1:1",
        ),
    ] {
        assert_hushed(
            kvorum(&[]).args(words.split(' ')).current_dir(dir.path()),
            hint,
        );
    }
    assert_hushed(
        kvorum(&["node"]).env("KVORUM_HTTP_LOGIN", "me:hush"),
        "--http-login",
    );
    assert_hushed(
        &mut kvorum(&["node", "--password=hush", "--lissen"]),
        "'--lissen'",
    );
    assert_hushed(&mut kvorum(&["node", "--max-clients=many"]), "'many'");
}

#[test]
fn variables_stay_out_of_the_help_and_a_secret_out_of_errors() {
    let secret = "5a".repeat(32);
    let variables = [
        ("KVORUM_SECRET_FILE", &*secret),
        ("KVORUM_ROUTER_SECRET_FILE", &secret),
        ("KVORUM_MR_SECRET_FILE", &secret),
        ("KVORUM_CLUSTER", "redis://:hush@127.0.0.1:1"),
        ("KVORUM_BACKUP_TO", "s3://id:hush@bucket"),
        ("KVORUM_TLS_KEY", "-----BEGIN hush"),
    ];
    for command in [
        "up",
        "node",
        "router",
        "ctl",
        "ctl shards add",
        "mr worker",
        "bench run",
    ] {
        let help = run(kvorum(&[])
            .args(command.split(' '))
            .arg("--help")
            .envs(variables))
        .expect("help");
        assert!(!help.contains("hush") && !help.contains(&secret), "{help}");
    }
    for command in [
        "node",
        "router --cluster=127.0.0.1:1",
        "ctl shards add --cluster=127.0.0.1:1",
        "mr worker --cluster=127.0.0.1:1",
    ] {
        let said = run(kvorum(&[])
            .args(command.split(' '))
            .envs(variables[..3].to_vec()));
        let said = said.expect_err("refused");
        assert!(
            said.contains("give its name") && !said.contains(&secret),
            "{said}"
        );
    }
}
