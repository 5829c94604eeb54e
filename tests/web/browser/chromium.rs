//! Drives headless Chromium through its debugging protocol, with real key and mouse events.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use serde_json::{Value, json};
use tests::server::Folder;
use tests::{Child, timing};

/// Chromium expects the protocol on the descriptors 3 and 4. Ubuntu only lets Chrome use a sandbox
/// without root, so that comes first.
const START: &str =
    r#"exec "$(command -v google-chrome || command -v chromium)" "$@" 3<&0 4>&1 </dev/null >&2"#;

/// A browser with one tab.
pub(super) struct Chromium {
    commands: ChildStdin,
    messages: Receiver<Value>,
    last_id: u64,
    session: Value,
    question: Option<String>,
    _process: Child,
    _profile: Folder,
}

impl Chromium {
    pub(super) fn open(url: &str) -> Self {
        let profile = Folder::new("browser");
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh", "--headless", "--remote-debugging-pipe"]);
        command.args(["--disable-gpu", "--no-first-run", "--window-size=1300,900"]);
        command.args(["--disable-background-networking", "--no-proxy-server"]);
        command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        // Chromium refuses to start its sandbox as root.
        if profile.path().metadata().unwrap().uid() == 0 {
            command.arg("--no-sandbox");
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut process = Child::start(command).unwrap();
        let output = BufReader::new(process.pipes().stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let mut parsed = output
                .split(0)
                .map_while(|it| serde_json::from_slice(&it.ok()?).ok());
            parsed.try_for_each(|message| sender.send(message))
        });
        let mut browser = Self {
            commands: process.pipes().stdin.take().unwrap(),
            messages,
            last_id: 0,
            session: Value::Null,
            question: None,
            _process: process,
            _profile: profile,
        };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let target = json!({ "targetId": tab["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", target)["sessionId"].take();
        browser.call("Page.enable", json!({}));
        browser.call("Performance.enable", json!({}));
        browser.call(
            "Emulation.setFocusEmulationEnabled",
            json!({ "enabled": true }),
        );
        browser.call("Page.navigate", json!({ "url": url }));
        browser.until("document.readyState === 'complete' && document.getElementById('table')");
        browser
    }

    /// Returns the command's result, or nothing if it has made the page ask a question.
    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({ "id": self.last_id, "method": method });
        command["params"] = parameters;
        if !self.session.is_null() {
            command["sessionId"] = self.session.clone();
        }
        write!(self.commands, "{command}\0").unwrap();
        loop {
            let message = self.messages.recv_timeout(timing::long_wait());
            let mut message = message.expect("Chromium is installed, and answers");
            if message["method"] == "Page.javascriptDialogOpening" {
                self.question = message["params"]["message"].as_str().map(str::to_owned);
                return Value::Null;
            }
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{command}: {message}");
                return message["result"].take();
            }
        }
    }

    pub(super) fn evaluate(&mut self, script: &str) -> Value {
        let parameters =
            json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let mut reply = self.call("Runtime.evaluate", parameters);
        assert!(reply["exceptionDetails"].is_null(), "{script}: {reply}");
        reply["result"]["value"].take()
    }

    /// How often the browser has laid out the page so far.
    pub(super) fn count_layouts(&mut self) -> u64 {
        let reply = self.call("Performance.getMetrics", json!({}));
        let mut metrics = reply["metrics"].as_array().unwrap().iter();
        let layouts = metrics.find(|metric| metric["name"] == "LayoutCount");
        layouts.unwrap()["value"].as_u64().unwrap()
    }

    /// Gives the page this width, in CSS pixels.
    pub(super) fn resize(&mut self, width: u32) {
        let screen =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", screen);
        self.until(&format!("innerWidth === {width}"));
    }

    pub(super) fn reload(&mut self) {
        self.evaluate("window.isBeforeReload = true");
        self.call("Page.reload", json!({}));
        self.until("!window.isBeforeReload && document.readyState === 'complete'");
    }

    /// The visible text of the first element that matches.
    pub(super) fn text(&mut self, selector: &str) -> String {
        let text = self.evaluate(&format!("document.querySelector({selector:?})?.innerText"));
        text.as_str().unwrap_or_default().to_owned()
    }

    pub(super) fn until(&mut self, condition: &str) {
        let start = Instant::now();
        while self.evaluate(&format!("Boolean({condition})")) != true {
            let is_late = start.elapsed() > timing::timeout();
            assert!(!is_late, "never {condition}, in: {}", self.text("body"));
            timing::block(timing::millis(25));
        }
    }

    pub(super) fn until_text(&mut self, selector: &str, text: &str) {
        self.until(&format!(
            "document.querySelector({selector:?})?.innerText.includes({text:?})"
        ));
    }

    /// Waits until the text of an element has changed twice, which takes a whole update.
    pub(super) fn until_updated(&mut self, selector: &str) {
        for _ in 0..2 {
            let before = self.text(selector);
            self.until(&format!(
                "document.querySelector({selector:?}).innerText !== {}",
                json!(before)
            ));
        }
    }

    pub(super) fn click(&mut self, selector: &str) {
        self.until(&format!("document.querySelector({selector:?})"));
        let place = self.evaluate(&format!(
            "{{ const target = document.querySelector({selector:?});
                target.scrollIntoView({{ block: 'center' }});
                const box = target.getBoundingClientRect();
                [box.x + box.width / 2, box.y + box.height / 2] }}"
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    pub(super) fn press_enter(&mut self) {
        let event =
            json!({ "type": "keyDown", "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13 });
        self.call("Input.dispatchKeyEvent", event);
    }

    pub(super) fn type_text(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// The question that the last key or click has opened.
    pub(super) fn question(&mut self) -> String {
        self.question.take().expect("the page asks first")
    }

    pub(super) fn confirm(&mut self) {
        self.call("Page.handleJavaScriptDialog", json!({ "accept": true }));
    }
}
