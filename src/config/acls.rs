//! Parses the setting `mirror.acls.include`, and decides whether its patterns select a given ACL
//! for mirroring. Reading and copying the ACLs is the job of `sync::access`.

use std::fmt;
use std::str::FromStr;

use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::sync_scope::{Inclusion, Selection};
use truemirror_domain::topics::read_only;

use super::{NamePatterns, PatternError, TopicFilter};

/// The value of `mirror.acls.include` that selects the ACLs of applications. It leaves out those of
/// the cluster resource, which belong to the administrators and brokers of one cluster.
pub const APPLICATION_ACLS: &str = r#"["TOPIC", "GROUP", "TRANSACTIONAL_ID"]"#;

/// Why a string is not a valid ACL pattern.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AclPatternError {
    #[error("a field is empty, * matches everything")]
    EmptyField,
    #[error("unknown {what} {field:?}, known: {known}")]
    Unknown {
        what: &'static str,
        field: String,
        known: String,
    },
    #[error(transparent)]
    Regex(#[from] PatternError),
}

/// Selects ACLs that match one of its patterns (KIP-1279's `mirror.acls.include`).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AclFilter {
    includes: Vec<Include>,
    /// The mirrored topics. Without any patterns, as in a filter that a program has built, all
    /// topics count as mirrored.
    mirrored: TopicFilter,
    excluded_groups: NamePatterns,
}

/// `resourceType;resourceName;operation;permissionType;principal`. A missing field matches
/// everything.
#[derive(Clone, PartialEq, Eq)]
struct Include {
    text: String,
    resource_type: Option<ResourceType>,
    resource_name: Option<NamePatterns>,
    operation: Option<Operation>,
    permission: Option<Permission>,
    principal: Option<NamePatterns>,
    /// What the pattern says about the ACLs that it matches.
    inclusion: Inclusion,
}

impl AclFilter {
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.includes.iter().map(|include| &*include.text)
    }

    /// Adds one pattern.
    pub fn push(&mut self, text: &str) -> Result<(), AclPatternError> {
        self.includes.push(text.parse()?);
        Ok(())
    }

    /// Sets the mirrored topics. The filter never selects an ACL that denies Write on them to all
    /// users. truemirror creates such an ACL on a source while that cluster is itself the
    /// destination of a mirror. A copy of the ACL would block all producers after a failover.
    pub(super) fn set_mirrored(&mut self, topics: TopicFilter, excluded_groups: NamePatterns) {
        self.mirrored = topics;
        self.excluded_groups = excluded_groups;
    }

    /// True if the filter selects no ACL.
    pub fn is_empty(&self) -> bool {
        self.includes.is_empty()
    }

    /// True if the filter selects this ACL. Pattern type and host do not matter.
    pub fn matches(&self, rule: &AclRule) -> bool {
        self.inclusion(rule) != Inclusion::Omitted
    }

    fn has_topic_patterns(&self) -> bool {
        self.mirrored.include.texts().next().is_some()
    }

    /// Returns the resource name that a topic ACL has on the source. If mirrored topics get a name
    /// prefix on the destination, the ACL that covers all of them is named after that prefix alone.
    /// On the source, its name is `*`.
    fn name_at_source<'n>(&self, copy: &'n str) -> &'n str {
        match self.mirrored.prefix.at_source(copy) {
            "" => "*",
            name => name,
        }
    }
}

impl Selection for AclFilter {
    fn syncs_nothing(&self) -> bool {
        self.is_empty()
    }

    fn inclusion(&self, rule: &AclRule) -> Inclusion {
        let is_read_only =
            read_only::topic_of(rule).is_some_and(|topic| self.mirrored.matches(topic));
        let is_topic = rule.resource_type == ResourceType::Topic;
        let closes_cycle = is_topic && self.mirrored.closes_cycle(&rule.resource_name);
        if is_read_only || closes_cycle {
            return Inclusion::Omitted;
        }

        let name = if is_topic {
            self.name_at_source(&rule.resource_name)
        } else {
            &rule.resource_name
        };
        let includes = self.includes.iter();
        let matching = includes.filter(|include| include.matches(rule, name));
        let inclusions = matching.map(|include| include.inclusion);
        inclusions.max().unwrap_or(Inclusion::Omitted)
    }

    fn names_principal(&self, principal: &str) -> bool {
        let mut patterns = self.includes.iter().flat_map(|include| &include.principal);
        patterns.any(|pattern| names_principals(pattern) && pattern.matches_principal(principal))
    }

    fn selects_topic(&self, name: &str) -> bool {
        !self.has_topic_patterns() || self.mirrored.matches(name)
    }

    fn may_select_topic_with(&self, prefix: &str) -> bool {
        !self.has_topic_patterns() || self.mirrored.may_match_with(prefix)
    }

    fn selects_all_topics(&self) -> bool {
        !self.has_topic_patterns() || self.mirrored.include.matches_all()
    }

    fn excludes_groups_of(&self, rule: &AclRule) -> bool {
        let name = &*rule.resource_name;
        match rule.pattern_type {
            PatternType::Literal if name == "*" => self.excluded_groups.matches_all(),
            PatternType::Literal => self.excluded_groups.matches(name),
            PatternType::Prefixed => self.excluded_groups.matches_all_with(name),
        }
    }
}

/// False for a pattern such as `User:.*`, which stands for everybody.
fn names_principals(pattern: &NamePatterns) -> bool {
    !pattern.matches_all_with("User:")
}

impl fmt::Debug for AclFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.texts()).finish()
    }
}

impl Include {
    /// True if the pattern names resources or principals. The cluster, delegation tokens and users
    /// belong to no topic, so their resource type is enough to name them.
    fn is_explicit(&self) -> bool {
        use ResourceType::{Cluster, DelegationToken, User};

        let name = self.resource_name.as_ref();
        name.is_some_and(|name| !name.matches_all())
            || self.principal.as_ref().is_some_and(names_principals)
            || matches!(self.resource_type, Some(Cluster | DelegationToken | User))
    }

    fn matches(&self, rule: &AclRule, resource_name: &str) -> bool {
        fn fits<T: PartialEq>(required: Option<T>, actual: T) -> bool {
            required.is_none_or(|required| required == actual)
        }

        let name = self.resource_name.as_ref();
        let principal = self.principal.as_ref();
        fits(self.resource_type, rule.resource_type)
            && fits(self.operation, rule.operation)
            && fits(self.permission, rule.permission)
            && name.is_none_or(|name| name.matches(resource_name))
            && principal.is_none_or(|principal| principal.matches_principal(&rule.principal))
    }
}

impl FromStr for Include {
    type Err = AclPatternError;

    fn from_str(text: &str) -> Result<Self, AclPatternError> {
        // A principal can contain a semicolon.
        let mut fields = text.splitn(5, ';').map(str::trim);
        let mut next = || match fields.next() {
            None | Some("*") => Ok(None),
            Some("") => Err(AclPatternError::EmptyField),
            Some(field) => Ok(Some(field)),
        };

        let resource_type = next()?;
        let resource_name = next()?;
        let operation = next()?;
        let permission = next()?;
        let principal = next()?;

        let mut include = Self {
            text: text.to_owned(),
            resource_type: parse_name(
                resource_type,
                ResourceType::from_name,
                ResourceType::ALL,
                "resource type",
            )?,
            resource_name: parse_pattern(resource_name)?,
            operation: parse_name(operation, Operation::from_name, Operation::ALL, "operation")?,
            permission: parse_name(
                permission,
                Permission::from_name,
                Permission::ALL,
                "permission type",
            )?,
            principal: parse_pattern(principal)?,
            inclusion: Inclusion::General,
        };
        if include.is_explicit() {
            include.inclusion = Inclusion::Named;
        }
        Ok(include)
    }
}

fn parse_name<T: fmt::Display>(
    field: Option<&str>,
    from_name: impl Fn(&str) -> Option<T>,
    known: &[T],
    what: &'static str,
) -> Result<Option<T>, AclPatternError> {
    let Some(field) = field else {
        return Ok(None);
    };
    from_name(field).map(Some).ok_or_else(|| {
        let known: Vec<String> = known.iter().map(T::to_string).collect();
        AclPatternError::Unknown {
            what,
            field: field.to_owned(),
            known: known.join(", "),
        }
    })
}

fn parse_pattern(field: Option<&str>) -> Result<Option<NamePatterns>, AclPatternError> {
    let Some(field) = field else {
        return Ok(None);
    };
    let mut patterns = NamePatterns::default();
    patterns.push(field)?;
    Ok(Some(patterns))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(texts: &[&str]) -> AclFilter {
        let mut filter = AclFilter::default();
        for text in texts {
            filter.push(text).unwrap();
        }
        filter
    }

    /// DENY WRITE on all topics that begin with `pay-`, for `User:a;b`.
    fn rule() -> AclRule {
        AclRule {
            resource_type: ResourceType::Topic,
            resource_name: "pay-".into(),
            pattern_type: PatternType::Prefixed,
            principal: "User:a;b".into(),
            host: "10.0.0.1".into(),
            operation: Operation::Write,
            permission: Permission::Deny,
        }
    }

    #[test]
    fn acls_that_make_a_mirrored_topic_read_only_are_never_selected() {
        let mut filter = filter(&["*"]);
        let mut topics = TopicFilter::default();
        topics.include.push("orders").unwrap();
        filter.set_mirrored(topics, NamePatterns::default());
        let [orders, others] = ["orders", "others"].map(|topic| read_only::rule(&topic.into()));
        assert!(!filter.matches(&orders));
        assert!(filter.matches(&others), "the mirror does not mirror it");
        let of_one = AclRule {
            principal: "User:u".into(),
            ..orders
        };
        assert!(filter.matches(&of_one));
    }

    #[test]
    fn an_acl_is_selected_if_any_include_pattern_matches_it() {
        for (includes, meant) in [
            (&[][..], false),
            (&["*"], true),
            (&["TOPIC"], true),
            (&["topic"], true),
            (&["GROUP"], false),
            (&["GROUP", "TOPIC"], true),
            (&["TOPIC;pay-"], true),
            (&["TOPIC;pay"], false),
            (&["TOPIC;pay.*"], true),
            (&["TOPIC; pay-"], true),
            (&["*;*;WRITE"], true),
            (&["*;*;READ"], false),
            (&["*;*;ALL"], false),
            (&["*;*;*;DENY"], true),
            (&["*;*;*;ALLOW"], false),
            (&["*;*;*;*;User:a;b"], true),
            (&["*;*;*;*;User:a"], false),
            (&["TOPIC;*;*;*;User:.*"], true),
            (&["TOPIC;pay-;WRITE;DENY;User:[ab];b"], true),
        ] {
            assert_eq!(filter(includes).matches(&rule()), meant, "{includes:?}");
        }
        let everywhere = AclRule {
            resource_name: "*".into(),
            ..rule()
        };
        assert!(filter(&[r"TOPIC;\*"]).matches(&everywhere));
        assert!(!filter(&[r"TOPIC;\*"]).matches(&rule()));
    }

    #[test]
    fn only_a_pattern_for_some_resources_or_principals_names_an_acl() {
        for (includes, inclusion) in [
            (&["TOPIC"][..], Inclusion::General),
            (&["*;.*;WRITE;DENY;User:.*"], Inclusion::General),
            (&["TOPIC", "TOPIC;pay.*"], Inclusion::Named),
            (&["*;*;*;*;User:a.*"], Inclusion::Named),
        ] {
            let found = filter(includes).inclusion(&rule());
            assert_eq!(found, inclusion, "{includes:?}");
        }
    }

    #[test]
    fn an_invalid_filter_gives_a_one_line_error() {
        for (text, wanted) in [
            ("", "a field is empty"),
            ("TOPIC;", "a field is empty"),
            ("TOPIC;;READ", "a field is empty"),
            (
                "TOPICS",
                "unknown resource type \"TOPICS\", known: TOPIC, GROUP,",
            ),
            ("CLUSTER_MIRROR", "unknown resource type"),
            ("ANY", "unknown resource type"),
            (
                "TOPIC;t;FLY",
                "unknown operation \"FLY\", known: ALL, READ,",
            ),
            (
                "*;*;*;MAYBE",
                "unknown permission type \"MAYBE\", known: DENY, ALLOW",
            ),
            ("TOPIC;(", "unclosed group"),
            ("*;*;*;*;[z-a]", "invalid character class range"),
        ] {
            let error = filter(&[]).push(text).unwrap_err().to_string();
            assert!(error.contains(wanted) && !error.contains('\n'), "{error}");
        }
        assert_eq!(filter(&["TOPIC;t", "*"]), filter(&["TOPIC;t", "*"]));
        assert_eq!(
            format!("{:?}", filter(&["TOPIC;t", "*"])),
            "[\"TOPIC;t\", \"*\"]"
        );
    }
}
