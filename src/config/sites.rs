//! Lets the two sites of a pair share one configuration file. The file describes one direction.
//! When it is read for the other site, source and destination are swapped. In either case, the
//! settings in `[site.NAME]` then override the shared ones.
//!
//! This module only rearranges the raw TOML tables. `keys` parses them afterwards.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Why a file has no configuration for a site.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SiteError {
    #[error(
        "the configuration file has no [site.{site}] section; add it, or omit --site and \
         TRUEMIRROR_SITE"
    )]
    NoSiteTable { site: String },
    #[error(
        "a pair configuration needs one named [[mirror]], and different names in [destination] and \
         [mirror.source]"
    )]
    NotAPair,
    #[error("found a value, {allowed}")]
    NotATable { allowed: String },
    #[error("no cluster has the name {name:?}, {allowed}")]
    UnknownName { name: String, allowed: String },
}

/// The default name of the reverse mirror: `east-to-west` becomes `west-to-east`.
pub fn reverse_mirror_name(name: &str) -> String {
    match name.split_once("-to-") {
        Some((from, to)) if !from.is_empty() && !to.is_empty() => format!("{to}-to-{from}"),
        _ => format!("{name}-back"),
    }
}

/// A table, or the only table of a list.
fn as_table<'v, 't>(value: &'v mut Spanned<DeValue<'t>>) -> Option<&'v mut DeTable<'t>> {
    match value.get_mut() {
        DeValue::Table(table) => Some(table),
        DeValue::Array(list) if list.len() == 1 => as_table(list.iter_mut().next()?),
        _ => None,
    }
}

/// The table at `path`. Adds it if it is missing.
fn table<'v, 't>(root: &'v mut DeTable<'t>, path: &[&'static str]) -> Option<&'v mut DeTable<'t>> {
    path.iter().try_fold(root, |outer, key| {
        let empty = Spanned::new(0..0, DeValue::Table(DeTable::new()));
        let entry = outer.entry(Spanned::new(0..0, (*key).into()));
        as_table(entry.or_insert(empty))
    })
}

fn text_of(table: &DeTable<'_>, key: &str) -> Option<String> {
    Some(table.get(key)?.get_ref().as_str()?.to_owned())
}

fn set_text(table: &mut DeTable<'_>, key: &'static str, text: String) {
    table.insert(
        Spanned::new(0..0, key.into()),
        Spanned::new(0..0, DeValue::String(text.into())),
    );
}

/// Merges `over` into `into`, and `over` takes precedence. Tables that both have are merged key by
/// key.
fn merge<'t>(into: &mut DeTable<'t>, over: DeTable<'t>) {
    for (key, mut value) in over {
        match (into.get_mut(&key).and_then(as_table), as_table(&mut value)) {
            (Some(old), Some(new)) => merge(old, std::mem::take(new)),
            _ => drop(into.insert(key, value)),
        }
    }
}

/// Turns the tables of a mirror into those of its reverse mirror. `None` if a value has the wrong
/// type.
pub(crate) fn reverse(root: &mut DeTable<'_>) -> Option<()> {
    let mirror = table(root, &["mirror"])?;
    let name = text_of(mirror, "name")?;
    let pair = text_of(mirror, "pair").unwrap_or_else(|| reverse_mirror_name(&name));
    set_text(mirror, "name", pair);
    set_text(mirror, "pair", name);

    // `[destination.takeover]` lets truemirror join the old destination as a broker, and lists that
    // cluster's controllers. So the reverse mirror gets neither that table nor
    // `fill.method = "takeover"`, which needs it.
    let fill = mirror.get_mut("fill").and_then(as_table);
    if let Some(fill) = fill
        && text_of(fill, "method").as_deref() == Some("takeover")
    {
        fill.remove("method");
    }
    let mut old_source = std::mem::take(table(mirror, &["source"])?);
    let destination = table(root, &["destination"])?;
    destination.remove("takeover");

    // The other settings of the old source, such as its cluster ID, do not apply to the new one.
    let mut new_source = DeTable::new();
    for key in ["name", "bootstrap_servers", "security"] {
        new_source.extend(destination.remove_entry(key));
        destination.extend(old_source.remove_entry(key));
    }
    *table(root, &["mirror", "source"])? = new_source;
    Some(())
}

/// The name of the source, if the file has a single mirror.
pub(crate) fn source_name(root: &mut DeTable<'_>) -> Option<String> {
    let mirror = as_table(root.get_mut("mirror")?)?;
    text_of(as_table(mirror.get_mut("source")?)?, "name")
}

/// Rewrites the tables for `site`, which defaults to the destination. Returns the other site, if
/// the file is a pair configuration.
pub(crate) fn resolve(
    root: &mut DeTable<'_>,
    site: Option<&str>,
) -> Result<Option<String>, SiteError> {
    let destination = root.get_mut("destination").and_then(as_table);
    let destination = destination.and_then(|table| text_of(table, "name"));

    // A file without [site] describes only the site of its destination.
    let Some(mut sites) = root.remove("site") else {
        return match site {
            Some(site) if destination.as_deref() != Some(site) => Err(SiteError::NoSiteTable {
                site: site.to_owned(),
            }),
            _ => Ok(None),
        };
    };

    let (source, destination) = match (source_name(root), destination) {
        (Some(source), Some(destination)) if source != destination => (source, destination),
        _ => return Err(SiteError::NotAPair),
    };

    let allowed = format!("allowed: [site.{source}] and [site.{destination}]");
    let has_only_tables =
        |sites: &&mut DeTable<'_>| sites.values().all(|site| site.get_ref().is_table());
    let Some(sites) = as_table(&mut sites).filter(has_only_tables) else {
        return Err(SiteError::NotATable { allowed });
    };
    let mut names = sites.keys().map(|name| &**name.get_ref()).chain(site);
    if let Some(unknown) = names.find(|name| *name != source && *name != destination) {
        return Err(SiteError::UnknownName {
            name: unknown.to_owned(),
            allowed,
        });
    }

    let (own_site, other_site) = if site == Some(&source) {
        reverse(root).ok_or(SiteError::NotAPair)?;
        (source, destination)
    } else {
        (destination, source)
    };
    if let Some(own_keys) = sites.get_mut(own_site.as_str()).and_then(as_table) {
        merge(root, std::mem::take(own_keys));
    }
    add_defaults(root).ok_or(SiteError::NotAPair)?;
    Ok(Some(other_site))
}

/// Adds the defaults of a pair: the name of the reverse mirror, and a policy that lets both
/// directions repair a diverged topic.
fn add_defaults(root: &mut DeTable<'_>) -> Option<()> {
    let can_truncate = table(root, &["destination"])?.contains_key("takeover");
    let mirror = table(root, &["mirror"])?;
    if !mirror.contains_key("pair") {
        set_text(
            mirror,
            "pair",
            reverse_mirror_name(&text_of(mirror, "name")?),
        );
    }

    let policy = table(mirror, &["policy"])?;
    if !policy.contains_key("on_divergence") {
        let repair = if can_truncate { "truncate" } else { "recreate" };
        set_text(policy, "on_divergence", repair.to_owned());
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failback::recreate::OnDivergence;

    use crate::Config;

    const FILE: &str = r#"destination = { name = "us", bootstrap_servers = "us:9092" }
[[mirror]]
name = "eu-to-us"
source = { name = "eu", bootstrap_servers = "eu:9092", cluster_id = "E" }
topics.include = "t"
[site.eu]
destination.takeover = { controllers = "eu:9093", broker_id = 900, bind = "10.0.0.1:9095" }
mirror.source.cluster_id = "U"
"#;

    #[test]
    fn each_site_reads_its_own_mirror_direction_and_overrides_from_a_shared_file() {
        for (site, wanted, policy) in [
            (
                None,
                "eu-to-us us-to-eu eu:9092 us:9092 E eu",
                OnDivergence::Recreate,
            ),
            (
                Some("us"),
                "eu-to-us us-to-eu eu:9092 us:9092 E eu",
                OnDivergence::Recreate,
            ),
            (
                Some("eu"),
                "us-to-eu eu-to-us us:9092 eu:9092 U us",
                OnDivergence::Truncate,
            ),
        ] {
            let config = Config::parse("f", FILE, site).unwrap();
            let mirror = config.mirrors[0].clone();
            let [from, to] = [
                &mirror.source.bootstrap_servers,
                &config.destination.bootstrap_servers,
            ]
            .map(|all| all[0].to_string());
            let found = [
                mirror.name,
                mirror.pair.unwrap(),
                from,
                to,
                mirror.source.cluster_id.unwrap(),
                config.other_site.unwrap(),
            ];
            assert_eq!(
                (found.join(" ").as_str(), mirror.policy.on_divergence),
                (wanted, policy)
            );
        }
    }

    #[test]
    fn site_errors_report_their_position_or_cause() {
        for (old, new, site, wanted) in [
            ("900", "-1", "eu", "f:7:63: destination.takeover.broker_id"),
            ("", "", "asia", "no cluster has the name \"asia\""),
            ("site.eu", "site.EU", "us", "no cluster has the name \"EU\""),
            ("name = \"us\",", "", "eu", "different names"),
        ] {
            let error = Config::parse("f", &FILE.replace(old, new), Some(site))
                .unwrap_err()
                .to_string();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
