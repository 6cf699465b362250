//! Finds the blocks in PEM text. Like Java, and unlike rustls, it needs no line breaks around them:
//! a properties file joins their lines, and `cat` joins files that lack a final line break.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use zeroize::Zeroizing;

const BEGIN: &str = "-----BEGIN ";

pub(super) struct Block<'t> {
    /// Such as `CERTIFICATE`.
    pub(super) label: &'t str,
    /// The text between the delimiters. `None` if the block has no end.
    pub(super) body: Option<&'t str>,
    line: usize,
}

/// The blocks that are not commented out with `#`. The text between blocks is ignored.
pub(super) fn blocks(text: &str) -> impl Iterator<Item = Block<'_>> {
    let mut line = 1_usize;
    let parts = text.split(BEGIN);
    let pairs = parts.clone().zip(parts.skip(1));

    pairs.filter_map(move |(before, block)| {
        line = line.saturating_add(before.matches('\n').count());
        let start_of_line = before.rsplit('\n').next().unwrap_or_default();
        let (label, rest) = block.split_once("-----")?;
        let body = rest.split_once("-----END ").map(|(body, _)| body);
        (!start_of_line.contains('#')).then_some(Block { label, body, line })
    })
}

impl Block<'_> {
    /// The decoded body. The error is a sentence fragment that follows the name of the file.
    pub(super) fn der(&self) -> Result<Zeroizing<Vec<u8>>, String> {
        let der = self.body.and_then(|body| {
            let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
            base64.extend(body.split_whitespace());
            BASE64_STANDARD.decode(&base64).ok()
        });

        der.map(Zeroizing::new).ok_or_else(|| {
            let line = self.line;
            format!("is not a complete PEM file: the block in line {line} is damaged")
        })
    }
}
