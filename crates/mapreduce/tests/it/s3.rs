//! A server that speaks S3, on this machine. It is fetched once, into the build directory. The tests of
//! backups use this file too.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::packages::python_with;

/// The versions that are known to work, by their exact numbers: a test must not depend on the day.
const SERVER: [&str; 3] = ["moto[s3]==5.2.7", "flask==3.1.3", "flask-cors==6.1.0"];
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Server {
    pub(crate) port: u16,
    child: Child,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Server {
    pub(crate) fn start() -> Self {
        let mut python = python_with(&SERVER);
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let port = free.expect("a free port").port();
        let child = python
            .args([
                "-m",
                "moto.server",
                "-H",
                "127.0.0.1",
                "-p",
                &port.to_string(),
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("python3");
        let mut server = Self { port, child };
        let began = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(
                matches!(server.child.try_wait(), Ok(None)),
                "the S3 server has ended"
            );
            assert!(began.elapsed() < TIMEOUT, "the S3 server does not listen");
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    /// Makes a bucket, or an object that anybody may read.
    pub(crate) fn put(&self, path: &str, content: &[u8]) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("connected");
        let head = format!(
            "PUT /{path} HTTP/1.1\r\nhost: 127.0.0.1:{}\r\ncontent-length: {}\r\nx-amz-acl: public-read\r\nconnection: close\r\n\r\n",
            self.port,
            content.len()
        );
        stream.write_all(head.as_bytes()).expect("written");
        stream.write_all(content).expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }

    /// The variables with which a program uses it.
    pub(crate) fn account(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ACCESS_KEY_ID", "a key".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "a secret".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            (
                "AWS_ENDPOINT_URL",
                format!("http://127.0.0.1:{}", self.port),
            ),
        ]
    }
}
