//! Renders a page in headless Chromium and extracts text from its DOM, for the tests of the status
//! page.

use std::os::unix::fs::MetadataExt;
use std::process::Stdio;
use std::time::Duration;

use regex::Regex;
use tokio::process::Command;
use tokio::time::timeout;

/// The flag for a narrow window.
pub const PHONE: &str = "--window-size=500,900";

/// The flag for a page that must poll twice. After a slow response it pauses for up to 20 s.
pub const TWO_POLLS: &str = "--virtual-time-budget=25000";

/// The DOM of a page after five seconds of virtual time.
pub async fn document(url: &str) -> String {
    document_with(url, &[]).await
}

/// The same with additional Chromium flags.
pub async fn document_with(url: &str, flags: &[&str]) -> String {
    let profile = tempfile::tempdir().unwrap();
    let mut chromium = Command::new("chromium");
    chromium.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
        "--virtual-time-budget=5000",
        "--dump-dom",
    ]);
    chromium.args(flags);
    // Chromium does not start as root with its sandbox.
    if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
        chromium.arg("--no-sandbox");
    }
    let profile = format!("--user-data-dir={}", profile.path().display());
    chromium.arg(profile).arg(url).kill_on_drop(true);
    let output = chromium.stderr(Stdio::null()).output();
    let output = timeout(Duration::from_secs(300), output).await;
    let output = output
        .unwrap()
        .expect("chromium is not on the PATH; tests/run installs it");
    String::from_utf8(output.stdout).unwrap()
}

/// The text of the page without its tags. The script and the manual that the page carries are left
/// out.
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
