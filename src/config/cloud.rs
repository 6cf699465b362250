//! Parses the settings for authenticating with a cloud identity (Amazon MSK IAM or Google Cloud):
//! `oauth_provider` and `aws_*`. It reads neither credentials nor the environment.

use super::document::Section;

/// A cloud provider whose identities can authenticate to its managed Kafka service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudProvider {
    /// Amazon MSK with IAM.
    Aws(AwsLogin),
    /// Google Cloud Managed Service for Apache Kafka.
    Google,
}

/// The settings for authenticating to Amazon MSK.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsLogin {
    /// The region of the cluster. Default: the region in the broker's host name, else that of the
    /// environment.
    pub region: Option<String>,
    /// The profile that has the credentials. Default: the first credentials that are found.
    pub profile: Option<String>,
    /// A role to assume with these credentials.
    pub role_arn: Option<String>,
    /// The session name for the assumed role.
    pub role_session_name: Option<String>,
    /// The external ID that the role requires.
    pub role_external_id: Option<String>,
    /// The region of the Security Token Service. Default: that of the cluster.
    pub sts_region: Option<String>,
}

impl AwsLogin {
    /// True if `text` has the form of a region. A region becomes a part of host names.
    pub fn is_region(text: &str) -> bool {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        text.contains('-') && text.bytes().all(is_allowed)
    }
}

/// Reads the provider, if the table names one.
pub(super) fn read_provider(section: &Section<'_>) -> Option<CloudProvider> {
    const PROVIDERS: [(&str, bool); 2] = [("\"aws\"", true), ("\"google\"", false)];
    const NEEDS_AWS: &str =
        "has no effect without oauth_provider = \"aws\"; set that provider, or remove this setting";

    let is_aws = section.choice("oauth_provider", false, &PROVIDERS);
    let aws = section.only_if(is_aws, NEEDS_AWS, || read_aws(section));
    let provider = aws.map_or(CloudProvider::Google, CloudProvider::Aws);
    section.has("oauth_provider").then_some(provider)
}

fn read_aws(section: &Section<'_>) -> AwsLogin {
    let checked = |key: &'static str, is_valid: fn(&str) -> bool, allowed: &str| {
        let value = section.optional_text(key)?;
        if !is_valid(&value.text) {
            let message = format!("found {:?}, allowed: {allowed}", value.text);
            section.report(key, value.at, &message);
        }
        Some(value.text)
    };

    let region = |key| checked(key, AwsLogin::is_region, "a region, such as \"eu-west-1\"");
    let unchecked = |key| section.optional_text(key).map(|value| value.text);

    AwsLogin {
        region: region("aws_region"),
        profile: unchecked("aws_profile"),
        role_session_name: unchecked("aws_role_session_name"),
        role_external_id: unchecked("aws_role_external_id"),
        sts_region: region("aws_sts_region"),
        role_arn: checked(
            "aws_role_arn",
            |text: &str| text.starts_with("arn:") && text.contains(":role/"),
            "the ARN of a role, such as \"arn:aws:iam::123456789012:role/truemirror\"",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sasl, Security, TokenOrigin};

    fn read(keys: &str) -> Result<CloudProvider, String> {
        let text = format!("protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\n{keys}");
        let security = Security::parse("f", &text).map_err(|errors| errors.to_string())?;
        let Some(Sasl::OauthBearer(oauth)) = security.sasl else {
            panic!("{keys}");
        };
        let TokenOrigin::Cloud(provider) = oauth.token else {
            panic!("{keys}");
        };
        Ok(provider)
    }

    #[test]
    fn parses_the_aws_and_google_providers_as_token_sources() {
        assert_eq!(read("oauth_provider = 'google'"), Ok(CloudProvider::Google));
        let plain = CloudProvider::Aws(AwsLogin::default());
        assert_eq!(read("oauth_provider = 'aws'"), Ok(plain));
        let keys = "oauth_provider = 'aws'\naws_region = 'eu-west-1'\naws_profile = \
                    'eu'\naws_role_arn = 'arn:aws:iam::1:role/r'";
        let login = AwsLogin {
            region: Some("eu-west-1".to_owned()),
            profile: Some("eu".to_owned()),
            role_arn: Some("arn:aws:iam::1:role/r".to_owned()),
            ..AwsLogin::default()
        };
        assert_eq!(read(keys), Ok(CloudProvider::Aws(login)));
    }

    #[test]
    fn invalid_provider_settings_are_rejected_with_a_specific_error() {
        for (keys, wanted) in [
            ("oauth_provider = 'azure'", "allowed: \"aws\" or \"google\""),
            (
                "oauth_provider = 'google'\naws_profile = 'eu'",
                "aws_profile: has no effect without oauth_provider = \"aws\"",
            ),
            (
                "oauth_provider = 'aws'\naws_region = 'eu-west-1.example.org/'",
                "allowed: a region",
            ),
            (
                "oauth_provider = 'aws'\naws_role_arn = 'mirror'",
                "allowed: the ARN of a role",
            ),
            (
                "oauth_provider = 'aws'\noauth_token_file = 'token'",
                "oauth_provider: oauth_token_file is also set",
            ),
        ] {
            let error = read(keys).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
