//! Keeps a page open in headless Chromium, which it drives through the DevTools protocol, and
//! extracts text from its DOM. For the tests of the status page.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::{HANG, poll_until};

/// The width and the height of a window.
pub type Screen = (u32, u32);

pub const DESKTOP: Screen = (1200, 820);
pub const PHONE: Screen = (390, 844);

/// True once the page has all of its data, or asks for the token.
const IS_LOADED: &str = "!document.getElementById('login').hidden || \
    document.getElementById('age').textContent === 'live' && \
    !/Waiting for the|Unknown until/.test(document.querySelector('main').textContent)";

/// A browser with one page. Dropping it ends the browser.
pub struct Tab {
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    last_id: u64,
    session: Option<String>,
    _chromium: Child,
    _profile: TempDir,
}

impl Tab {
    /// `script` runs before those of the page.
    pub async fn open_with(url: &str, script: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        // Chromium speaks the protocol on the file descriptors 3 and 4.
        command.args([
            "-c",
            r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#,
            "chromium",
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-first-run",
            "--remote-debugging-pipe",
        ]);
        // Chromium does not start as root with its sandbox.
        if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut chromium = command.kill_on_drop(true).spawn().unwrap();

        let mut tab = Self {
            requests: chromium.stdin.take().unwrap(),
            responses: BufReader::new(chromium.stdout.take().unwrap()),
            last_id: 0,
            session: None,
            _chromium: chromium,
            _profile: profile,
        };
        let mut target = tab
            .call("Target.createTarget", json!({ "url": "about:blank" }))
            .await;
        target["flatten"] = json!(true);
        let attached = tab.call("Target.attachToTarget", target).await;
        tab.session = attached["sessionId"].as_str().map(str::to_owned);

        let source = format!("window.errors = []; onerror = (text) => errors.push(text); {script}");
        tab.call("Page.enable", json!({})).await;
        tab.call(
            "Page.addScriptToEvaluateOnNewDocument",
            json!({ "source": source }),
        )
        .await;
        tab.resize(DESKTOP).await;
        tab.call("Page.navigate", json!({ "url": url })).await;
        tab.wait_for("document.readyState === 'complete' && document.title !== ''")
            .await;
        tab
    }

    /// Waits until the page has all of its data.
    pub async fn open(url: &str) -> Self {
        let mut tab = Self::open_with(url, "").await;
        tab.wait_for(IS_LOADED).await;
        tab
    }

    async fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        let request = format!("{request}\0");
        self.requests.write_all(request.as_bytes()).await.ok();

        loop {
            let mut message = Vec::new();
            let read = timeout(HANG, self.responses.read_until(0, &mut message)).await;
            read.unwrap().unwrap();
            assert_eq!(
                message.pop(),
                Some(0),
                "chromium has ended, or is not on the PATH; tests/run installs it"
            );

            let mut message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    /// The value of a JavaScript expression.
    pub async fn eval(&mut self, expression: &str) -> Value {
        let parameters =
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut outcome = self.call("Runtime.evaluate", parameters).await;
        assert!(
            outcome["exceptionDetails"].is_null(),
            "{expression}: {outcome}"
        );
        outcome["result"]["value"].take()
    }

    /// Waits until a JavaScript expression is true. Fails at once if the page's script has failed.
    pub async fn wait_for(&mut self, condition: &str) {
        poll_until(condition, async || {
            assert_eq!(self.eval("window.errors?.join() ?? ''").await, "");
            match self.eval(&format!("Boolean({condition})")).await == true {
                true => Ok(()),
                false => Err(self.text_of("body").await),
            }
        })
        .await;
    }

    /// The visible text of the first element that a CSS selector matches.
    pub async fn text_of(&mut self, selector: &str) -> String {
        let text = self
            .eval(&format!(
                "document.querySelector({selector:?})?.innerText ?? ''"
            ))
            .await;
        text.as_str().unwrap().to_owned()
    }

    pub async fn wait_for_text(&mut self, selector: &str, words: &str) {
        self.wait_for(&format!(
            "document.querySelector({selector:?})?.innerText.includes({words:?})"
        ))
        .await;
    }

    /// The colour of the page.
    pub async fn health(&mut self) -> Value {
        self.eval("document.body.dataset.health").await
    }

    pub async fn document(&mut self) -> String {
        let html = self.eval("document.documentElement.outerHTML").await;
        html.as_str().unwrap().to_owned()
    }

    pub async fn focus(&mut self, selector: &str) {
        self.eval(&format!("document.querySelector({selector:?}).focus()"))
            .await;
    }

    /// Replaces the text of an input field, as a user does.
    pub async fn type_into(&mut self, selector: &str, text: &str) {
        self.focus(selector).await;
        self.eval("document.activeElement.select()").await;
        self.call("Input.insertText", json!({ "text": text })).await;
    }

    pub async fn press_space(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let key = json!({ "type": kind, "key": " ", "code": "Space", "text": " ", "windowsVirtualKeyCode": 32 });
            self.call("Input.dispatchKeyEvent", key).await;
        }
    }

    pub async fn resize(&mut self, (width, height): Screen) {
        let metrics =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", metrics)
            .await;
        self.eval("new Promise(requestAnimationFrame)").await;
    }

    /// Saves a picture for each screen, if `TRUEMIRROR_SCREENSHOTS` names a directory for them.
    pub async fn save_screenshots(&mut self, name: &str) {
        let Some(directory) = std::env::var_os("TRUEMIRROR_SCREENSHOTS") else {
            return;
        };
        for (screen, device) in [(PHONE, "phone"), (DESKTOP, "desktop")] {
            self.resize(screen).await;
            let picture = self.call("Page.captureScreenshot", json!({})).await;
            let png = BASE64_STANDARD.decode(picture["data"].as_str().unwrap());
            let path = Path::new(&directory).join(format!("{name}-{device}.png"));
            std::fs::write(path, png.unwrap()).unwrap();
        }
    }
}

/// The DOM of a page that has all of its data.
pub async fn document(url: &str) -> String {
    Tab::open(url).await.document().await
}

/// The text of the page without its tags. The script is left out.
pub fn shown(document: &str) -> String {
    let (_, body) = document.split_once("<body").unwrap();
    let (body, _) = body.split_once("<script").unwrap();
    let tag = Regex::new("<[^>]*>").unwrap();
    tag.replace_all(body, "").into_owned()
}

/// The commands that the page offers for copying, in order.
pub fn commands(document: &str) -> Vec<String> {
    let command = Regex::new(r#"<code class="command">(.*?)</code>"#).unwrap();
    let found = command.captures_iter(document);
    found
        .map(|found| found[1].replace("<span>", "").replace("</span>", ""))
        .collect()
}

/// The text of the element with this id, as it is written in the document.
pub fn text(document: &str, id: &str) -> String {
    let element = format!(r#"(?s)<(\w+) id="{id}"[^>]*>(.*?)</"#);
    let found = Regex::new(&element).unwrap().captures(document);
    found.unwrap_or_else(|| panic!("{id} in {document}"))[2].to_owned()
}
