//! A real browser without a window, spoken to by its DevTools protocol.
//!
//! It reads requests from descriptor 3 and writes answers and events to descriptor 4, JSON with a zero byte
//! behind each: no port is open, and nothing but Chromium is needed. What a page complains about, by an
//! exception, on its console or since its policy forbids something, is collected.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::process::{Running, TIMEOUT, TempDir};

/// Names that Chromium goes by.
const PROGRAMS: &[&str] = &["chromium", "chromium-browser", "google-chrome"];

/// Between two looks at the page.
const POLL: Duration = Duration::from_millis(50);

/// A browser with one page.
pub(crate) struct Browser {
    requests: ChildStdin,
    messages: Receiver<Value>,
    next: u64,
    session: Option<String>,
    complaints: Vec<String>,
    _running: Running,
}

impl Browser {
    /// Starts it.
    pub(crate) fn start(dir: &TempDir) -> Self {
        let has_version = |program: &&&str| {
            let asked = Command::new(program).arg("--version").output();
            asked.is_ok_and(|output| output.status.success())
        };
        let program = PROGRAMS.iter().find(has_version);
        let program = program.expect("Chromium on the PATH");
        // A program's standard input and output can be piped without more ado; the shell puts them where
        // the browser wants them.
        let mut child = Command::new("sh")
            .args([
                "-c",
                "exec 3<&0 4>&1 </dev/null >/dev/null; exec \"$@\"",
                "sh",
            ])
            .args([program, "--headless=new", "--remote-debugging-pipe"])
            // Tests may run as root, where there is no sandbox. Only pages of our own are opened.
            .args(["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
            .args([
                "--no-first-run",
                "--disable-background-networking",
                "--disable-sync",
            ])
            .args([
                "--disable-component-update",
                "--hide-scrollbars",
                "--lang=en-US",
            ])
            .arg(format!(
                "--user-data-dir={}",
                dir.path().join("browser").display()
            ))
            .arg("about:blank")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("started");
        let requests = child.stdin.take().expect("a pipe");
        let mut answers = BufReader::new(child.stdout.take().expect("a pipe"));
        let (send, messages) = channel();
        std::thread::spawn(move || {
            let mut message = Vec::new();
            while answers.read_until(0, &mut message).is_ok_and(|len| len > 0) {
                let parsed = serde_json::from_slice(message.strip_suffix(&[0]).unwrap_or(&message));
                if parsed.is_ok_and(|message| send.send(message).is_err()) {
                    return;
                }
                message.clear();
            }
        });
        let mut browser = Self {
            requests,
            messages,
            next: 0,
            session: None,
            complaints: Vec::new(),
            _running: Running { child },
        };
        browser.attach();
        browser
    }

    /// From now on everything is said to one page.
    fn attach(&mut self) {
        let target = self.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let how = json!({ "targetId": target["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", &how);
        self.session = session["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log"] {
            self.call(&format!("{domain}.enable"), &json!({}));
        }
    }

    /// Asks for something and waits for the answer.
    fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.next += 1;
        let mut request = json!({ "id": self.next, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        write!(self.requests, "{request}\0").expect("the browser listens");
        loop {
            let message = self.messages.recv_timeout(TIMEOUT).expect(method);
            if message["id"] == self.next {
                assert!(message["error"].is_null(), "{method}: {}", message["error"]);
                return message["result"].clone();
            }
            self.receive(&message);
        }
    }

    fn receive(&mut self, event: &Value) {
        let about = &event["params"];
        let is_complaint = match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Runtime.consoleAPICalled") => {
                matches!(about["type"].as_str(), Some("error" | "warning" | "assert"))
            }
            Some("Log.entryAdded") => {
                matches!(about["entry"]["level"].as_str(), Some("error" | "warning"))
            }
            _ => false,
        };
        if is_complaint {
            self.complaints.push(about.to_string());
        }
    }

    /// What the page has complained about so far.
    pub(crate) fn complaints(&mut self) -> Vec<String> {
        self.evaluate("0");
        std::mem::take(&mut self.complaints)
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", &json!({ "url": url }));
    }

    /// The value of an expression in the page.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let how = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", &how);
        let thrown = &answer["exceptionDetails"];
        assert!(thrown.is_null(), "{expression}: {thrown}");
        answer["result"]["value"].clone()
    }

    /// Waits until the page says this somewhere.
    pub(crate) fn wait_for_text(&mut self, text: &str) {
        let expression = format!("document.body?.innerText.includes({})", json!(text));
        let begin = Instant::now();
        while self.evaluate(&expression) != true {
            if begin.elapsed() > TIMEOUT {
                let page = self.evaluate("document.body.innerText");
                panic!("waited in vain for {text:?}; the page says {page}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits for two frames: one to lay out, one to draw what was measured in it.
    pub(crate) fn wait_for_frames(&mut self) {
        let drawn = "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(0))))";
        self.evaluate(drawn);
    }

    /// Presses and releases a key.
    pub(crate) fn press(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            let how = json!({ "type": kind, "key": key, "code": key });
            self.call("Input.dispatchKeyEvent", &how);
        }
    }

    /// The window is so wide from now on, and the system's colours are dark or light.
    pub(crate) fn look(&mut self, width: u32, is_dark: bool) {
        let size =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        let scheme = if is_dark { "dark" } else { "light" };
        let scheme = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", &scheme);
    }

    /// A screenshot of the whole page, as PNG.
    pub(crate) fn screenshot(&mut self, path: &Path) {
        let size = self.call("Page.getLayoutMetrics", &json!({}))["cssContentSize"].clone();
        let clip =
            json!({ "x": 0, "y": 0, "width": size["width"], "height": size["height"], "scale": 1 });
        let how = json!({ "format": "png", "captureBeyondViewport": true, "clip": clip });
        let screenshot = self.call("Page.captureScreenshot", &how);
        let bytes = from_base64(screenshot["data"].as_str().expect("a screenshot"));
        std::fs::write(path, bytes).expect("written");
    }
}

fn from_base64(text: &str) -> Vec<u8> {
    let value = |byte: u8| match byte {
        b'A'..=b'Z' => u32::from(byte - b'A'),
        b'a'..=b'z' => u32::from(byte - b'a') + 26,
        b'0'..=b'9' => u32::from(byte - b'0') + 52,
        b'+' => 62,
        _ => 63,
    };
    let digits: Vec<u32> = text.trim_end_matches('=').bytes().map(value).collect();
    let four = |digits: &[u32]| {
        let bits = (0..4).fold(0, |bits, at| {
            bits << 6 | digits.get(at).copied().unwrap_or(0)
        });
        bits.to_be_bytes()[1..digits.len()].to_vec()
    };
    digits.chunks(4).flat_map(four).collect()
}

#[test]
fn base64_is_read() {
    assert_eq!(from_base64("aGVsbG8="), b"hello");
    assert_eq!(from_base64("aGVsbA=="), b"hell");
    assert_eq!(from_base64("+/8A"), [0xfb, 0xff, 0x00]);
}
