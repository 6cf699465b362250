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

const FRAME: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(
    include_str!("page/words.js"),
    include_str!("page/commands.js"),
    include_str!("page/samples.js"),
    include_str!("page/dom.js"),
    include_str!("page/charts.js"),
    include_str!("page/overview.js"),
    include_str!("page/map.js"),
    include_str!("page/sections.js"),
    include_str!("page/applications.js"),
    include_str!("page/polling.js"),
    include_str!("page/main.js"),
);

struct Page {
    document: Bytes,
    policy: String,
}

static PAGE: LazyLock<Page> = LazyLock::new(|| {
    let document = FRAME
        .replace("{{style}}", STYLE)
        .replace("{{script}}", SCRIPT);
    let hash = |text: &str| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        hash(SCRIPT),
        hash(STYLE)
    );
    Page {
        document: Bytes::from(document),
        policy,
    }
});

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
        for part in [STYLE, SCRIPT] {
            for end in ["</s", "<!--", "{{"] {
                assert!(!part.contains(end), "{end}");
            }
        }
        let document = std::str::from_utf8(&PAGE.document).unwrap();
        assert!(!document.contains("{{"));
        for part in [STYLE, SCRIPT] {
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
