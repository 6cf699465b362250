//! Builds the token for Amazon MSK, which is a URL with an AWS Signature Version 4. The caller
//! supplies the credentials and the current time.

use std::iter::empty;
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_runtime_api::box_error::BoxError;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use truemirror_security::Secret;

use crate::network::login::http::form;

/// Amazon accepts a signature for this time.
pub(super) const LIFETIME: Duration = Duration::from_secs(900);

/// `agent` names this program in Amazon's logs.
pub(super) fn msk_token(
    credentials: Credentials,
    region: &str,
    agent: &str,
    now: SystemTime,
) -> Result<Secret, BoxError> {
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(LIFETIME);
    let identity = credentials.into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name("kafka-cluster")
        .time(now)
        .settings(settings);

    // truemirror never sends a request to this host. The broker does, to verify the token.
    let url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
    let request = SignableRequest::new("GET", &url, empty(), SignableBody::empty())?;
    let (signature, _) = sign(request, &parameters.build()?.into())?.into_parts();

    let mut fields = Vec::from_iter(
        signature
            .params()
            .iter()
            .map(|(name, value)| (*name, &**value)),
    );
    fields.push(("User-Agent", agent));
    let signed = Secret::from(format!("{url}&{}", *form(&fields)));
    Ok(BASE64_URL_SAFE_NO_PAD.encode(signed.expose()).into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::network::login::cloud::mock::now;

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
            // The example keys of Amazon's documentation.
            let secret_key = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
            let session_token = session_token.map(str::to_owned);
            let keys = Credentials::new("AKIDEXAMPLE", secret_key, session_token, None, "tests");
            let agent = "aws-msk-iam-sasl-signer-python/1.0.2";
            let token = msk_token(keys, region, agent, now()).unwrap();
            assert_eq!(parts(token.expose()), parts(wanted), "{region}");
        }
    }

    /// The address and the parameters of the URL in a token. Their order has no meaning.
    fn parts(token: &str) -> BTreeSet<String> {
        let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
        url.split(['?', '&']).map(str::to_owned).collect()
    }
}
