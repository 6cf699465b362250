//! Signs URLs with AWS Signature Version 4, and builds the Amazon MSK token, which is such a URL.
//! The caller supplies the credentials and the current time.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use ring::hmac;
use truemirror_security::Secret;
use zeroize::Zeroizing;

use crate::network::login::http::form;

/// Amazon accepts a signature for this time.
pub(super) const LIFETIME: Duration = Duration::from_secs(900);

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The keys of an IAM user, or of a session of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) key_id: String,
    pub(super) secret_key: Secret,
    pub(super) session_token: Option<Secret>,
    /// The end of the session, if it is known.
    pub(super) expiry: Option<SystemTime>,
}

/// Signs requests to the services of one region.
pub(super) struct Signer<'s> {
    pub(super) credentials: &'s Credentials,
    pub(super) region: &'s str,
    pub(super) now: SystemTime,
}

impl Signer<'_> {
    /// The token for OAUTHBEARER. `agent` names this program in Amazon's logs.
    pub(super) fn msk_token(&self, agent: &str) -> Secret {
        // truemirror never sends a request to this host. The broker does, to verify the token.
        let host = format!("kafka.{}.amazonaws.com", self.region);
        let action = [("Action", "kafka-cluster:Connect")];
        let query = self.query("kafka-cluster", &host, "/", &action);

        let agent = form(&[("User-Agent", agent)]);
        let url = Zeroizing::new(format!("https://{host}/?{}&{}", *query, *agent));
        BASE64_URL_SAFE_NO_PAD.encode(url.as_bytes()).into()
    }

    /// The query of a GET request: `parameters` and their signature.
    pub(super) fn query(
        &self,
        service: &str,
        host: &str,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Zeroizing<String> {
        let rfc_3339 = humantime::format_rfc3339_seconds(self.now).to_string();
        let time = rfc_3339.replace(['-', ':'], "");
        let day = time.split('T').next().unwrap_or_default();
        let scope = format!("{day}/{}/{service}/aws4_request", self.region);

        let credential = format!("{}/{scope}", self.credentials.key_id);
        let expires = LIFETIME.as_secs().to_string();
        let mut fields = parameters.to_vec();
        fields.extend([
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", credential.as_str()),
            ("X-Amz-Date", time.as_str()),
            ("X-Amz-Expires", expires.as_str()),
            ("X-Amz-SignedHeaders", "host"),
        ]);
        if let Some(token) = &self.credentials.session_token {
            fields.push(("X-Amz-Security-Token", token.expose()));
        }

        let request_hash = sha256(&canonical_request(host, path, &fields));
        let string_to_sign = format!("{ALGORITHM}\n{time}\n{scope}\n{request_hash}");
        let key = self.signing_key(day, service);
        let signature = hex(hmac::sign(&key, string_to_sign.as_bytes()).as_ref());

        fields.push(("X-Amz-Signature", signature.as_str()));
        form(&fields)
    }

    /// The key for one day, region and service, derived from the secret key.
    fn signing_key(&self, day: &str, service: &str) -> hmac::Key {
        let secret = Zeroizing::new(format!("AWS4{}", self.credentials.secret_key.expose()));
        let mut key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        for part in [day, self.region, service, "aws4_request"] {
            let next = hmac::sign(&key, part.as_bytes());
            key = hmac::Key::new(hmac::HMAC_SHA256, next.as_ref());
        }
        key
    }
}

/// The form of a GET request that the signature covers: the sorted query, the header `host`, and
/// the hash of the empty body.
fn canonical_request(host: &str, path: &str, fields: &[(&str, &str)]) -> Zeroizing<String> {
    let mut sorted = fields.to_vec();
    sorted.sort_unstable();
    let query = form(&sorted);

    let body_hash = sha256("");
    Zeroizing::new(format!(
        "GET\n{path}\n{}\nhost:{host}\n\nhost\n{body_hash}",
        *query
    ))
}

fn sha256(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        // Writing to a String cannot fail.
        write!(text, "{byte:02x}").ok();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::login::cloud::mock::now;

    /// The example keys of Amazon's documentation.
    fn keys(session_token: Option<&str>) -> Credentials {
        Credentials {
            key_id: "AKIDEXAMPLE".to_owned(),
            secret_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned().into(),
            session_token: session_token.map(|token| token.to_owned().into()),
            expiry: None,
        }
    }

    /// The expected tokens are from aws-msk-iam-sasl-signer-python 1.0.2 with botocore 1.45.8:
    /// `generate_auth_token_from_credentials_provider(region,
    /// provider)`. The provider returned these keys, `botocore.auth.get_current_datetime` was
    /// patched to return 2026-01-02 03:04:05, and `AWS_EC2_METADATA_DISABLED` was `true`.
    #[test]
    fn the_token_equals_that_of_the_aws_reference_signer() {
        for (region, session_token, wanted) in [
            (
                "eu-west-1",
                None,
                "aHR0cHM6Ly9rYWZrYS5ldS13ZXN0LTEuYW1hem9uYXdzLmNvbS8_QWN0aW9uPWthZmthLWNsdXN0ZXIlM0FDb25uZWN0JlgtQW16LUFsZ29yaXRobT1BV1M0\
                 LUhNQUMtU0hBMjU2JlgtQW16LUNyZWRlbnRpYWw9QUtJREVYQU1QTEUlMkYyMDI2MDEwMiUyRmV1LXdlc3QtMSUyRmthZmthLWNsdXN0ZXIlMkZhd3M0X3Jl\
                 cXVlc3QmWC1BbXotRGF0ZT0yMDI2MDEwMlQwMzA0MDVaJlgtQW16LUV4cGlyZXM9OTAwJlgtQW16LVNpZ25lZEhlYWRlcnM9aG9zdCZYLUFtei1TaWduYXR1\
                 cmU9N2NjMTc4NDUzMzQyZTQ3OWRlZjhlMGU2OWNiZmY0NDNjYTkyOWI1YjA0MjZhZjBmNGI2NDU1NDE3MmM3MTk1ZCZVc2VyLUFnZW50PWF3cy1tc2staWFt\
                 LXNhc2wtc2lnbmVyLXB5dGhvbiUyRjEuMC4y",
            ),
            (
                "us-east-2",
                Some("session/token+with=signs=="),
                "aHR0cHM6Ly9rYWZrYS51cy1lYXN0LTIuYW1hem9uYXdzLmNvbS8_QWN0aW9uPWthZmthLWNsdXN0ZXIlM0FDb25uZWN0JlgtQW16LUFsZ29yaXRobT1BV1M0\
                 LUhNQUMtU0hBMjU2JlgtQW16LUNyZWRlbnRpYWw9QUtJREVYQU1QTEUlMkYyMDI2MDEwMiUyRnVzLWVhc3QtMiUyRmthZmthLWNsdXN0ZXIlMkZhd3M0X3Jl\
                 cXVlc3QmWC1BbXotRGF0ZT0yMDI2MDEwMlQwMzA0MDVaJlgtQW16LUV4cGlyZXM9OTAwJlgtQW16LVNpZ25lZEhlYWRlcnM9aG9zdCZYLUFtei1TZWN1cml0\
                 eS1Ub2tlbj1zZXNzaW9uJTJGdG9rZW4lMkJ3aXRoJTNEc2lnbnMlM0QlM0QmWC1BbXotU2lnbmF0dXJlPTkyMjg5NWE3Mzk3M2Q5MDM1OTYwMzcxYTViZTY1\
                 NjRmNmNiMWIxYzBiZGQxMGIyY2RhODRkNTAwYmZiMjkyMGYmVXNlci1BZ2VudD1hd3MtbXNrLWlhbS1zYXNsLXNpZ25lci1weXRob24lMkYxLjAuMg",
            ),
        ] {
            let credentials = keys(session_token);
            let signer = Signer {
                credentials: &credentials,
                region,
                now: now(),
            };
            let token = signer.msk_token("aws-msk-iam-sasl-signer-python/1.0.2");
            assert_eq!(token.expose(), wanted, "{region}");
        }
    }

    /// The expected query is from `SigV4QueryAuth(keys, "sts", "eu-west-1", expires=900)` of the
    /// same botocore, at the same time.
    #[test]
    fn parameters_are_sorted_for_the_signature() {
        let credentials = keys(None);
        let signer = Signer {
            credentials: &credentials,
            region: "eu-west-1",
            now: now(),
        };
        let parameters = [
            ("Action", "AssumeRole"),
            ("Version", "2011-06-15"),
            ("RoleArn", "arn:aws:iam::123456789012:role/mirror"),
            ("RoleSessionName", "truemirror"),
        ];
        assert_eq!(
            *signer.query("sts", "sts.eu-west-1.amazonaws.com", "/", &parameters),
            "Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws%3Aiam%3A%3A123456789012%\
             3Arole%2Fmirror&RoleSessionName=truemirror&X-Amz-Algorithm=AWS4-HMAC-SHA256&\
             X-Amz-Credential=AKIDEXAMPLE%2F20260102%2Feu-west-1%2Fsts%2Faws4_request&\
             X-Amz-Date=20260102T030405Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host&\
             X-Amz-Signature=9f5085c05375f55c586cacfbec67352084d2a92ad6596b856c4f3e8d07b7f87a"
        );
    }
}
