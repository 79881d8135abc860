//! Files with the mistakes that operators make, and connections over real sockets.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::authority::{Authority, Issued};

const LONG: Duration = Duration::from_secs(60);

/// A folder with the files of an authority and of a server at 127.0.0.1.
struct Folder {
    dir: tempfile::TempDir,
    authority: Authority,
}

impl Folder {
    fn new(name: &str) -> Self {
        let private = std::fs::Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new()
            .suffix(&format!("-{name}"))
            .permissions(private)
            .tempdir()
            .expect("a folder");
        let authority = Authority::new(name).expect("an authority");
        let folder = Self { dir, authority };
        folder.write("ca.crt", &folder.authority.cert());
        folder.issue("server", &["127.0.0.1"]);
        folder
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.path().join(file), text).expect("written");
    }

    fn put(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.crt"), &issued.cert);
        self.write(&format!("{name}.key"), &issued.key);
    }

    fn issue(&self, name: &str, hosts: &[&str]) {
        self.put(name, &self.authority.issue(name, hosts).expect("issued"));
    }

    fn settings(&self, own: Option<&str>, role: Role) -> Settings {
        Settings {
            ca: Some(self.dir.path().join("ca.crt")),
            cert: own.map(|name| self.dir.path().join(format!("{name}.crt"))),
            key: own.map(|name| self.dir.path().join(format!("{name}.key"))),
            mode: Mode::Require,
            role,
        }
    }

    fn server(&self) -> Result<Tls, String> {
        let tls = Tls::load(self.settings(Some("server"), Role::Server))?;
        tls.serve_at("127.0.0.1:1").map(|()| tls)
    }

    fn tool(&self, own: Option<&str>) -> Tls {
        Tls::load(self.settings(own, Role::Tool)).expect("loaded")
    }
}

fn on_a_runtime<T>(test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime");
    let within = async { tokio::time::timeout(LONG, test).await };
    runtime.block_on(within).expect("in time")
}

type Ends = (
    std::io::Result<stream::Stream>,
    std::io::Result<Arrival<stream::Stream>>,
);

/// Connects a client to a server under the name `host`, and returns both ends. The client sends `!` first.
async fn meet(client: &Tls, host: Option<&str>, server: &Tls) -> Ends {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let (listener, server) = (listener.expect("bound"), server.clone());
    let address = listener.local_addr().expect("an address");
    let accepting =
        tokio::spawn(async move { server.accept_client(listener.accept().await?.0).await });
    let dialling = async {
        let socket = tokio::net::TcpStream::connect(address).await?;
        let mut stream = match host {
            Some(host) => client.dial(socket, &format!("{host}:1"), LONG).await?,
            None => client.dial_any_name(socket, "unknown:1", LONG).await?,
        };
        stream.write_all(b"!").await?;
        stream.flush().await.map(|()| stream)
    };
    (dialling.await, accepting.await.expect("no panic"))
}

fn allowed<S>(arrival: std::io::Result<Arrival<S>>) -> S {
    match arrival.expect("accepted") {
        Arrival::Allowed(stream) => stream,
        Arrival::Forbidden(_) => panic!("forbidden"),
    }
}

fn assert_says(text: &str, words: &[&str]) {
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
}

#[test]
fn a_mistake_is_named_with_its_file() {
    let folder = Folder::new("mistakes");
    let refused = |words: &[&str]| assert_says(&folder.server().expect_err("refused"), words);
    let issue = |authority: &Authority| authority.issue("a", &["127.0.0.1"]).expect("issued");
    let until = |expiry| folder.authority.issue_until("a", &["127.0.0.1"], expiry);

    let past = UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    folder.put("server", &until(past).expect("issued"));
    refused(&["server.crt (--tls-cert) expired on 2020-09-13 12:26 UTC"]);
    let future = SystemTime::now() + Duration::from_secs(40 * 365 * 24 * 3600);
    folder.put("server", &until(future).expect("issued"));
    refused(&["server.crt", "is not valid before"]);
    folder.issue("server", &["db1", "::1"]);
    refused(&["server.crt", "it is for db1, ", "not for 127.0.0.1"]);
    folder.issue("server", &[]);
    refused(&["server.crt", "not made for server authentication"]);
    folder.put("server", &issue(&Authority::new("b").expect("made")));
    refused(&["server.crt", "not signed by an authority in", "ca.crt"]);
    let right = issue(&folder.authority);
    folder.write("server.crt", &right.cert);
    refused(&["server.key (--tls-key) does not match", "server.crt"]);
    folder.write("server.key", &right.cert);
    refused(&["server.key", "holds no private key"]);
    folder.write("server.crt", &right.cert[..200]);
    refused(&["server.crt", "cut off"]);
    folder.put("server", &right);
    folder.server().expect("loaded");
    folder.write("ca.crt", "");
    refused(&["ca.crt (--tls-ca) holds no certificate"]);
    std::fs::remove_file(folder.dir.path().join("ca.crt")).expect("removed");
    refused(&["cannot read", "ca.crt"]);
}

#[test]
fn new_files_are_taken_only_if_they_are_right() {
    let folder = Folder::new("reload");
    let server = folder.server().expect("loaded");
    let state = server.0.as_ref().expect("it is on");
    assert_eq!(state.reload(), Ok(false));
    folder.issue("server", &["db1"]);
    assert_says(&state.reload().expect_err("refused"), &["wrong name"]);
    let seen = || {
        let client = folder.tool(None);
        on_a_runtime(async {
            let (near, _) = meet(&client, Some("127.0.0.1"), &server).await;
            near.expect("dialled").common_name()
        })
    };
    assert_eq!(seen().as_deref(), Some("server"));
    let renewed = folder.authority.issue("renewed", &["127.0.0.1"]);
    folder.put("server", &renewed.expect("issued"));
    assert_eq!(state.reload(), Ok(true));
    assert_eq!(seen().as_deref(), Some("renewed"));
}

#[test]
fn both_sides_check_each_other() {
    let (folder, foreign) = (Folder::new("own"), Folder::new("foreign"));
    let (server, here) = (folder.server().expect("loaded"), Some("127.0.0.1"));
    folder.issue("anna", &[]);
    foreign.issue("anna", &[]);
    on_a_runtime(async {
        let name = |(_, far): Ends| allowed(far).common_name();
        assert_eq!(name(meet(&folder.tool(None), here, &server).await), None);
        let anna = name(meet(&folder.tool(Some("anna")), here, &server).await);
        assert_eq!(anna.as_deref(), Some("anna"));
        let worker = Tls::load(folder.settings(Some("server"), Role::Worker)).expect("loaded");
        assert_eq!(name(meet(&worker, here, &server).await), None);

        let reason = |(near, _): Ends| near.expect_err("refused").to_string();
        let elsewhere = reason(meet(&folder.tool(None), Some("db1"), &server).await);
        assert_says(&elsewhere, &["wrong name", "not for db1"]);
        assert_eq!(name(meet(&folder.tool(None), None, &server).await), None);
        for host in [here, None] {
            let unknown = reason(meet(&foreign.tool(None), host, &server).await);
            assert_says(&unknown, &["not signed", "foreign/ca.crt"]);
        }

        let mut stranger = foreign.settings(Some("anna"), Role::Tool);
        stranger.ca = Some(folder.dir.path().join("ca.crt"));
        let (near, far) = meet(&Tls::load(stranger).expect("loaded"), here, &server).await;
        assert_says(&far.expect_err("refused").to_string(), &["not signed"]);
        let told = near.expect("it learns later").read_u8().await;
        assert_says(&told.expect_err("refused").to_string(), &["anna.crt"]);
    });
    assert_eq!(server.figures().failed_handshakes, 4);
}

#[test]
fn modes_that_are_one_step_apart_work_together() {
    let folder = Folder::new("modes");
    let with = |mode| {
        let settings = folder.settings(Some("server"), Role::Server);
        Tls::load(Settings { mode, ..settings }).expect("loaded")
    };
    let modes = [Mode::Allow, Mode::Prefer, Mode::Require].map(with);
    let steps = [&[Tls::default()][..], &modes].concat();
    on_a_runtime(async {
        for (at, pair) in steps.windows(2).enumerate() {
            for (from, to) in [(0, 1), (1, 0)] {
                let (near, far) = meet(&pair[from], Some("127.0.0.1"), &pair[to]).await;
                let near = near.expect("dialled");
                assert_eq!(near.common_name().is_some(), at + from >= 2);
                assert_eq!(allowed(far).read_u8().await.expect("read"), b'!');
            }
        }
        let (_, far) = meet(&steps[1], Some("127.0.0.1"), &steps[3]).await;
        assert_matches!(far, Ok(Arrival::Forbidden(_)));
    });
    let plain = modes.map(|tls| tls.figures().plain_connections);
    assert_eq!(plain, [1, 1, 0]);
}

/// Sends more than the socket buffers hold, both ways concurrently, and reads it in chunks of many sizes.
#[test]
fn bytes_come_back_as_they_were_sent() {
    let folder = Folder::new("bytes");
    let server = folder.server().expect("loaded");
    let sent: Vec<u8> = (0..12_000_000u32).map(|at| (at % 251) as u8).collect();
    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let address = listener.local_addr().expect("an address").to_string();
    let socket = TcpStream::connect(&address).expect("connected");
    let len = sent.len();
    let echo = std::thread::spawn(move || {
        let (socket, _) = listener.accept().expect("accepted");
        socket.set_nonblocking(true).expect("set");
        on_a_runtime(async {
            let socket = tokio::net::TcpStream::from_std(socket).expect("a socket");
            let mut stream = allowed(server.accept(socket).await);
            let next = std::future::poll_fn(|context| stream.reader.poll_peek(context));
            assert_eq!(next.await.expect("a byte"), Some(0));
            let (mut room, mut left) = (vec![0; 300_000], len);
            for size in [1, 300_000, 7, 16_384, 70_000].into_iter().cycle() {
                let got = stream.read(&mut room[..size]).await.expect("read");
                stream.write_all(&room[..got]).await.expect("written");
                left -= got;
                if left == 0 {
                    break;
                }
            }
            stream.shutdown().await.expect("flushed");
        });
    });
    let dialled = folder.tool(None).dial_blocking(socket, &address);
    let mut reader = dialled.expect("dialled");
    let mut writer = reader.try_clone().expect("a clone");
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| writer.write_all(&sent).expect("written"));
        reader.read_to_end(&mut received).expect("read");
    });
    echo.join().expect("no panic");
    assert!(received == sent, "{} bytes", received.len());
}
