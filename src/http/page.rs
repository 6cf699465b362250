//! Builds the HTML status page: a single document with its CSS and JavaScript inlined. The document
//! contains no cluster data, which the script loads from the JSON API. A Content Security Policy
//! prevents any other script from running.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use ring::digest::{SHA256, digest};
use serde_json::json;
use truemirror_domain::reasons::Code;
use truemirror_domain::reasons::rules::{LossEffect, OnPage, Rules};

const FRAME: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(
    include_str!("page/words.js"),
    include_str!("page/commands.js"),
    include_str!("page/remedies.js"),
    include_str!("page/samples.js"),
    include_str!("page/dom.js"),
    include_str!("page/charts.js"),
    include_str!("page/verdicts.js"),
    include_str!("page/news.js"),
    include_str!("page/clusters.js"),
    include_str!("page/map.js"),
    include_str!("page/sections.js"),
    include_str!("page/applications.js"),
    include_str!("page/main.js"),
);
/// The manual's table of reason codes, which identify why something fails or waits. The page takes
/// the remedy for each code from it.
const FAILURES: &str = include_str!("../../docs/reference/reasons.md");

struct Page {
    document: Bytes,
    policy: String,
}

static PAGE: LazyLock<Page> = LazyLock::new(|| {
    let script = constants() + SCRIPT;
    let document = FRAME
        .replace("{{style}}", STYLE)
        .replace("{{failures}}", FAILURES)
        .replace("{{script}}", &script);
    let hash = |text: &str| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        hash(&script),
        hash(STYLE)
    );
    Page {
        document: Bytes::from(document),
        policy,
    }
});

/// Generates the constants for the script. `CODES` lists the reason codes in each category that the
/// script handles specially.
fn constants() -> String {
    let names = |fits: fn(Rules) -> bool| -> Vec<&str> {
        let codes = Code::ALL.iter().filter(|code| fits(code.rules()));
        codes.map(|code| code.name()).collect()
    };
    let lists = json!({
        "repairs": names(|rules| rules.ends_by_repair),
        "leftOut": names(|rules| rules.loss == LossEffect::LeavesTopicsOut),
        "offsetsDiffer": names(|rules| rules.offsets_differ),
        "blockedFills": names(|rules| rules.on_page == OnPage::BlockedFill),
        "slowFills": names(|rules| matches!(rules.on_page, OnPage::SlowFill | OnPage::BlockedFill)),
    });
    format!("const CODES = {lists};\n")
}

/// True for a browser. Other clients get the list of paths.
pub(super) fn is_wanted(headers: &HeaderMap) -> bool {
    let mut accepted = headers.get_all(ACCEPT).iter();
    accepted.any(|value| value.to_str().is_ok_and(|text| text.contains("text/html")))
}

/// The page, with headers that forbid the browser to run or load anything else.
pub(super) fn response() -> Result<Response<Full<Bytes>>, hyper::http::Error> {
    Response::builder()
        .status(StatusCode::OK)
        .header(CONTENT_TYPE, "text/html; charset=utf-8")
        .header(CACHE_CONTROL, "no-store")
        .header(VARY, "Accept")
        .header(CONTENT_SECURITY_POLICY, PAGE.policy.as_str())
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(REFERRER_POLICY, "no-referrer")
        .body(Full::new(PAGE.document.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inlined_script_and_style_cannot_break_out_of_their_elements() {
        let script = constants() + SCRIPT;
        for part in [STYLE, &script, FAILURES] {
            for end in ["</s", "<!--", "{{"] {
                assert!(!part.contains(end), "{end}");
            }
        }
        let document = std::str::from_utf8(&PAGE.document).unwrap();
        assert!(!document.contains("{{"));
        for part in [STYLE, &script] {
            assert!(
                document.contains(&format!(">{part}</s")),
                "the hash is of another text"
            );
        }
    }

    #[test]
    fn the_page_loads_no_external_resources() {
        let own = [FRAME, STYLE, SCRIPT].concat();
        for (at, _) in own.match_indices("://") {
            assert!(
                own[..at].ends_with("http") && own[at..].starts_with("://www.w3.org/"),
                "{at}"
            );
        }
    }
}
