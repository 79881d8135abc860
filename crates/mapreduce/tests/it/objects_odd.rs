//! Object stores that are slow, change, or ignore what they are asked for: played by a server in the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::inputs::packed;
use crate::jobs::{TestDirectory, assert_says};

/// The status with further headers, and the body.
type Answer = (String, &'static str);

/// Answers each request by its head, in lower case. Returns the URL.
fn serve(answer: fn(&str) -> Answer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut reader, mut head) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut head).is_ok_and(|len| len > 2) {}
            head.make_ascii_lowercase();
            let len = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let _ = reader.take(len.unwrap_or(0)).read_to_end(&mut Vec::new());
            let (status, body) = answer(&head);
            let body = if head.starts_with("head") { "" } else { body };
            let _ = write!(
                &stream,
                "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\
                 last-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n\r\n{body}",
                body.len()
            );
        }
    });
    url
}

fn whole(body: &'static str) -> Answer {
    ("200 OK\r\netag: \"0\"".to_owned(), body)
}

fn range(tag: u32) -> Answer {
    (
        format!("206 Partial Content\r\ncontent-range: bytes 0-4/5\r\netag: \"{tag}\""),
        "word\n",
    )
}

#[test]
fn a_server_that_ignores_ranges_and_an_object_that_changes_are_noticed() {
    static TAG: AtomicU32 = AtomicU32::new(0);
    let place = TestDirectory::new();
    let url = serve(|_| whole("word\n")) + "/a";
    assert_says(
        &place.error("--app wc --input", &[&url]),
        &[&url, "ignores Range"],
    );
    let url = serve(|_| range(TAG.fetch_add(1, Ordering::Relaxed))) + "/a";
    assert_says(
        &place.error("--app wc --input", &[&url]),
        &[&url, "was replaced"],
    );
}

#[test]
fn azure_takes_the_variables_of_its_own_tools() {
    let url = serve(|head| {
        if head.contains("authorization: sharedkey ada:") {
            range(0)
        } else {
            ("403 Forbidden".to_owned(), "")
        }
    });
    let connection = format!("AccountName=ada;AccountKey=a2V5cw==;BlobEndpoint={url}");
    let apart = [
        ("AZURE_STORAGE_ACCOUNT", "ada"),
        ("AZURE_STORAGE_KEY", "a2V5cw=="),
        ("AZURE_STORAGE_ENDPOINT", &url),
    ];
    for variables in [
        &apart[..],
        &[("AZURE_STORAGE_CONNECTION_STRING", &connection)],
    ] {
        let place = TestDirectory::new();
        let mut command = place.command(&[
            "run",
            "--app",
            "wc",
            "--input",
            "az://books/a",
            "--output",
            "out",
        ]);
        // A client that finds no key asks this server for one, and no other.
        command.env_clear().env("AZURE_MSI_ENDPOINT", &url);
        let said = command
            .envs(variables.iter().copied())
            .output()
            .expect("the program");
        assert_eq!(place.lines("out"), ["word\t1"], "{said:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn an_upload_may_take_longer_than_half_a_minute_and_than_a_stall() {
    let url = serve(|head| {
        if head.starts_with("put /books/out/part-") {
            std::thread::sleep(Duration::from_secs(31));
        }
        if head.contains("?delete") {
            return whole("<DeleteResult><Deleted><Key>out/_job</Key></Deleted></DeleteResult>");
        }
        whole("<ListBucketResult></ListBucketResult>")
    });
    let place = TestDirectory::new();
    place.file("in", &b"word\n".repeat(10_000));
    let flags =
        "run --app sort --input in --output s3://books/out --workers 1 --stall 20 --attempts 1";
    let mut command = place.command(&flags.split(' ').collect::<Vec<_>>());
    command.env_clear().envs([
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_ENDPOINT_URL", &url),
    ]);
    let said = command.output().expect("the program");
    assert!(said.status.success(), "{said:?}");
}

#[test]
fn archives_logs_and_skipped_records_as_objects() {
    let place = TestDirectory::new();
    let [input, output] = [place.file("in", &packed("zip")), place.path("out")]
        .map(|path| format!("file://{}", path.display()));
    let program = [
        "--map",
        "echo hello >&2; awk '/fig/ { exit 1 }'",
        "--reduce",
        "cat",
    ];
    let report = place.job(
        &[
            &program[..],
            &["--input", &input, "--output", &output, "--skip-bad", "1"],
        ]
        .concat(),
    );
    let kept = place
        .path("out")
        .join(report["skipped"][0].as_str().expect("a name"));
    assert_says(
        &std::fs::read_to_string(kept).expect("an object"),
        &["in/a:7\t", "\tfig\t3\n"],
    );
    assert_says(
        &String::from_utf8_lossy(&place.run(&["logs", &output]).stdout),
        &[": hello"],
    );
}
