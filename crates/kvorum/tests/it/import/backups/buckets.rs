//! Two regions, each with its own S3 server, which checks signatures and the documented permissions.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use super::{catalog, json};
use crate::clients::libraries::run;
use crate::import::files::text;
use crate::import::journal::next_mark;
use crate::import::standby::wait_for_mark;
use crate::s3::Server;
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, kvorum};
use crate::transactions::{connect, say};

pub(super) struct Key {
    id: String,
    secret: String,
}

/// A server with one bucket, which takes only these two keys.
pub(super) struct Store {
    server: Server,
    pub(super) writer: Key,
    pub(super) reader: Key,
}

impl Store {
    /// `objects` are names and contents below the folder `kvorum`.
    pub(super) fn start(bucket: &str, objects: &[(&str, &str)]) -> Self {
        let server = Server::start();
        server.put(bucket, b"");
        for (name, content) in objects {
            server.put(&format!("{bucket}/kvorum/{name}"), content.as_bytes());
        }
        let page = include_str!("../../../../../../docs/operate/backup.md");
        let (_, rest) = page.split_once("```json").expect("a policy");
        let mut policy = json(&rest.split("```").next().unwrap().replace("BUCKET", bucket));
        let writer = add_user(&server, "writer", &policy.to_string());
        policy["Statement"]
            .as_array_mut()
            .unwrap()
            .retain(|statement| statement["Sid"] == "Read");
        let reader = add_user(&server, "reader", &policy.to_string());
        // From now on the server lets no request pass unchecked.
        post(&server, ("/moto-api/reset-auth", "text/plain"), "0");
        Self {
            server,
            writer,
            reader,
        }
    }

    pub(super) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.server.port)
    }

    /// A section of a credentials file, which leads to this server.
    pub(super) fn profile(&self, name: &str, Key { id, secret }: &Key) -> String {
        format!(
            "[{name}]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\nendpoint_url = {}\n",
            self.endpoint()
        )
    }
}

fn add_user(server: &Server, name: &str, policy: &str) -> Key {
    let act = |action: &str| {
        let form = ("/", "application/x-www-form-urlencoded");
        post(server, form, &format!("UserName={name}&Action={action}"))
    };
    act("CreateUser");
    act(&format!(
        "PutUserPolicy&PolicyName=bucket&PolicyDocument={policy}"
    ));
    let answer = act("CreateAccessKey");
    let element = |name: &str| {
        let (_, rest) = answer.split_once(&format!("<{name}>")).expect(&answer);
        rest.split('<').next().unwrap().to_owned()
    };
    Key {
        id: element("AccessKeyId"),
        secret: element("SecretAccessKey"),
    }
}

/// Sends a request to the server's IAM, which it chooses by the scope of the credential.
fn post(server: &Server, (path, kind): (&str, &str), body: &str) -> String {
    let (port, mut answer) = (server.port, String::new());
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\ncontent-type: {kind}\r\ncontent-length: {}\r\n\
         authorization: AWS4-HMAC-SHA256 Credential=setup/20260101/us-east-1/iam/aws4_request, \
         SignedHeaders=host, Signature=0\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{body}: {answer}");
    answer
}

/// The variables of a process with these profiles, whose own key is the writer of `store`.
pub(super) fn account(
    dir: &TempDir,
    store: &Store,
    profiles: &[String],
) -> Vec<(&'static str, String)> {
    let [credentials, config] = ["credentials", "config"].map(|name| dir.path().join(name));
    fs::write(&credentials, profiles.concat()).unwrap();
    vec![
        ("AWS_SHARED_CREDENTIALS_FILE", text(&credentials).to_owned()),
        ("AWS_CONFIG_FILE", text(&config).to_owned()),
        ("AWS_ACCESS_KEY_ID", store.writer.id.clone()),
        ("AWS_SECRET_ACCESS_KEY", store.writer.secret.clone()),
        ("AWS_ENDPOINT_URL_S3", store.endpoint()),
        ("AWS_REGION", "us-east-1".to_owned()),
    ]
}

pub(super) fn borrowed<'a>(
    variables: &'a [(&'static str, String)],
) -> Vec<(&'static str, &'a str)> {
    Vec::from_iter(
        variables
            .iter()
            .map(|(name, value)| (*name, value.as_str())),
    )
}

/// Runs a command line, and returns its output or its failure.
type Shell<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// Both buckets have the same name. The variables of all processes lead to west.
#[test]
#[ignore = "needs Python"]
fn each_place_has_its_own_key_and_endpoint() {
    let books = [("in/1.txt", "one two"), ("in/2.txt?region=eu", "two")];
    let (east, west) = (Store::start("shop", &books), Store::start("shop", &[]));
    let dirs = [(); 3].map(|()| TempDir::new());
    let profiles = [
        east.profile("east", &east.writer),
        east.profile("east-reader", &east.reader),
        west.profile("west", &west.writer),
        east.profile(
            "forged",
            &Key {
                id: east.writer.id.clone(),
                secret: west.writer.secret.clone(),
            },
        ),
        format!("[keyless]\nendpoint_url = {}\n", east.endpoint()),
    ];
    let variables = account(&dirs[0], &west, &profiles);
    let environment = &borrowed(&variables);
    let shell = &|line: &str| {
        let mut command = kvorum(&Vec::from_iter(line.split(' ')));
        run(command
            .envs(environment.clone())
            .current_dir(dirs[0].path()))
    };
    let cluster = |dir, place: &str| {
        let flags = ["--backup-to", place, "--journal-every", "1s"].map(str::to_owned);
        cluster_of(dir, 1, 2, |_| flags.to_vec(), environment)
    };
    let source = cluster(
        &dirs[1],
        "s3://shop/kvorum?profile=east&region=eu-central-1",
    );
    let mut standby = cluster(&dirs[2], "s3://shop/kvorum/own");
    let [at_source, at_standby] =
        [&source, &standby].map(|nodes| format!("ctl --cluster {}", nodes[0].http()));
    let (client, from) = (
        &mut connect(source[0].redis_port()),
        "--from s3://shop/kvorum?profile=east-reader",
    );
    next_mark(&source);
    say(client, "MSET a 1 b 2");
    next_mark(&source);

    shell(&format!("{at_standby} standby follow --wait {from}")).unwrap();
    standby[0].kill();
    standby[0].restart();
    say(client, "MSET c 3 d 4");
    let moment_ms = next_mark(&source);
    wait_for_mark(&standby, moment_ms);
    assert!(
        shell(&format!("ctl changes {from}"))
            .unwrap()
            .contains(r#"["SET","c","3"]"#)
    );
    say(client, "DEL a");
    let at = kvorum_transfer::backup::name_of_moment(moment_ms);
    shell(&format!("{at_source} restore {from} --at {at} --match a")).unwrap();
    assert_eq!(say(client, "GET a"), "1");
    wait_for_mark(&standby, next_mark(&source));

    let mut shown = refusals(shell, &at_source, [&east, &west]);
    shown += &shell(&format!("{at_standby} standby status --json")).unwrap();
    shell(&format!("{at_standby} standby promote --allow-split-brain")).unwrap();
    assert_eq!(
        say(&mut connect(standby[0].redis_port()), "MGET a b c d"),
        "1 2 3 4"
    );
    next_mark(&standby);
    shell("ctl backup verify --from s3://shop/kvorum/own?profile=west").unwrap();
    for node in source.iter().chain(&standby) {
        shown += &shell(&format!("ctl --cluster {} status --json", node.http())).unwrap();
        shown += &catalog(node);
        shown += &node.said();
    }
    assert!(shown.contains("bstate"), "the catalog was read");
    for key in [&east.writer, &east.reader, &west.writer] {
        assert!(!shown.contains(&key.secret), "{shown}");
    }
    drop((source, standby));
    a_job_reads_one_server_and_writes_the_other(shell, &dirs[0]);
}

/// Tries wrong keys and URLs, and returns all that was said.
fn refusals(shell: Shell<'_>, ctl: &str, [east, west]: [&Store; 2]) -> String {
    let (secret, mut all) = (&east.writer.secret, String::new());
    for (url, wanted) in [
        (
            format!("shop/kvorum?endpoint={}", east.endpoint()),
            "InvalidAccessKeyId",
        ),
        (
            format!("shop/kvorum?profile=east&endpoint={}", west.endpoint()),
            "InvalidAccessKeyId",
        ),
        (
            "shop/kvorum?profile=forged".to_owned(),
            "SignatureDoesNotMatch",
        ),
        (
            "shop/kvorum/new?profile=east-reader".to_owned(),
            "AccessDenied",
        ),
        ("shop/kvorum?profile=typo".to_owned(), "the profile typo"),
        (
            "shop/kvorum?profile=keyless".to_owned(),
            "has no aws_access_key_id",
        ),
        ("shop/kvorum?profil=east".to_owned(), "only the options"),
        (
            format!("shop/kvorum?profile=east&secret={secret}"),
            "only the options",
        ),
        (format!("id:{secret}@shop/kvorum"), "must not hold a key"),
    ] {
        let said = shell(&format!("{ctl} backup --to s3://{url}")).expect_err(&url);
        assert!(said.contains(wanted), "{url}: {said}");
        all += &said;
    }
    all
}

fn a_job_reads_one_server_and_writes_the_other(shell: Shell<'_>, dir: &TempDir) {
    let (input, output) = (
        "s3://shop/kvorum/in/?.txt*?profile=east-reader",
        "s3://shop/kvorum/out",
    );
    let job = "mr run --workers 1 --reducers 1 --app";
    shell(&format!(
        "{job} wc --input {input} --output {output}/?profile=west"
    ))
    .unwrap();
    shell(&format!(
        "{job} sort --input {output} --output {output}?profile=east"
    ))
    .unwrap();
    shell(&format!(
        "{job} sort --input {output}?profile=east --output back"
    ))
    .unwrap();
    let counts = fs::read_to_string(dir.path().join("back/part-00000")).unwrap();
    assert_eq!(
        Vec::from_iter(counts.split_whitespace()),
        ["one", "1", "two", "2"]
    );
    let said = shell(&format!(
        "{job} wc --input {input} --output {output}2?profil=east"
    ))
    .unwrap_err();
    assert!(said.contains("only the options"), "{said}");
}
