//! Builds the "Next steps" text at the end of `truemirror init`: the commands that grant
//! permissions, check the clusters and start the daemon, and the address of each status page.

use std::path::Path;

use truemirror_config::Config;
use truemirror_kafka::cluster::tools::{admin_file, quoted};

use super::draft::{Detected, Draft};

/// A cluster beside which truemirror runs, and the written file as that process reads it.
pub(super) struct SiteConfig<'a> {
    pub(super) cluster: &'a Detected,
    pub(super) config: Config,
}

impl SiteConfig<'_> {
    fn flag(&self) -> String {
        let flag = self
            .config
            .site
            .as_ref()
            .map(|site| format!(" --site {}", quoted(site)));
        flag.unwrap_or_default()
    }
}

struct Step {
    text: String,
    commands: Vec<String>,
}

pub(super) fn next_steps(
    path: &Path,
    sites: &[SiteConfig<'_>],
    drafts: &[Draft],
    destination: &Detected,
) -> String {
    let file = quoted(&path.to_string_lossy());
    let step = |text: String, verb: &str, flags: &str| Step {
        text,
        commands: vec![format!("truemirror {verb} --config {file}{flags}")],
    };

    let mut steps = Vec::from_iter(grants(&file, drafts, destination));
    // Access to a cluster's KRaft controllers is tested only by a check that runs at its own site.
    // So a pair that uses controllers is checked at both sites.
    let is_pair = sites.len() > 1;
    let checks_each_site = is_pair && sites.iter().any(|site| site.cluster.takeover.is_some());
    if !checks_each_site {
        steps.push(step("Check the clusters:".to_owned(), "check", ""));
    }
    if is_pair {
        steps.push(Step {
            text: format!("Copy {file} and any files it references to a host at each site."),
            commands: Vec::new(),
        });
    }
    if checks_each_site {
        for site in sites {
            let text = format!("Check the clusters from the host at {}:", site.cluster.name);
            steps.push(step(text, "check", &site.flag()));
        }
    }

    for site in sites {
        let text = format!(
            "Start truemirror at {} and leave it running:",
            site.cluster.name
        );
        steps.push(step(text, "run", &site.flag()));
    }
    steps.push(step(
        "Check that the standby is ready:".to_owned(),
        "status",
        "",
    ));

    if drafts.iter().any(|draft| draft.settings.is_migration) {
        let text = "See which topics move together, then follow docs/guide/migration.md:";
        steps.push(step(text.to_owned(), "describe", " --groups"));
    }

    let mut out = String::from("\nNext steps:\n");
    for (number, Step { text, commands }) in (1..).zip(steps) {
        out.push_str(&format!("{number}. {text}\n"));
        out.extend(commands.iter().map(|command| format!("     {command}\n")));
    }

    out.push('\n');
    for SiteConfig { cluster, config } in sites {
        out.push_str(&format!(
            "Status page at {}, accessible from localhost only: http://{}/\n",
            cluster.name, config.http.bind
        ));
    }
    out
}

/// Returns the step that grants truemirror its permissions; `None` if no cluster has an authorizer.
/// `file` is quoted for the shell.
fn grants(file: &str, drafts: &[Draft], destination: &Detected) -> Option<Step> {
    let clusters = drafts
        .iter()
        .map(|draft| &draft.source)
        .chain([destination]);
    let guarded: Vec<_> = clusters
        .filter(|cluster| cluster.may_have_authorizer())
        .collect();
    if guarded.is_empty() {
        return None;
    }

    // `--for switch` adds the permissions for a switch, such as for the write fence. A pair gets
    // those without the flag. A copy with a topic prefix does not need them, because it is not
    // meant to replace its original. A migration always gets the flag, because it also reveals the
    // topics that the migration leaves out.
    let needs_flag = |draft: &Draft| {
        let settings = &draft.settings;
        settings.is_migration || (!settings.is_pair && settings.prefix.is_none())
    };
    let purpose = if drafts.iter().any(needs_flag) {
        " --for switch"
    } else {
        ""
    };
    let start = format!("truemirror check --config {file} --grants{purpose}");

    // With several mirrors, print one command for all clusters, because --side cannot choose one of
    // several sources.
    let [draft] = drafts else {
        return Some(Step {
            text:
                "Print the commands that grant the permissions, and run them as an administrator:"
                    .to_owned(),
            commands: vec![start],
        });
    };

    let mut lines = vec![
        "Grant the permissions. This requires kafka-acls.sh on your PATH.".to_owned(),
        "A command that could lock out other clients is printed only as a comment.".to_owned(),
    ];
    let mut commands = Vec::new();
    for cluster in guarded {
        let name = &cluster.name;
        let word = quoted(&name.word());
        let mut command = format!("{start} --side {word}");
        // The credentials for a cluster's controllers are only in its own `[site]` section, so
        // select it.
        if draft.settings.is_pair && cluster.takeover.is_some() {
            command.push_str(&format!(" --site {word}"));
        }
        if cluster.protocol != "PLAINTEXT" {
            let server = cluster.servers.first().map(ToString::to_string);
            let admin_file = admin_file(name.chosen.as_deref(), &server.unwrap_or_default());
            lines.push(format!(
                "Save an administrator's client.properties for {name} as {admin_file}."
            ));
            command.push_str(&format!(" --admin-config {admin_file}"));
        }
        commands.push(command + " | sh -e");
    }

    Some(Step {
        text: lines.join("\n   "),
        commands,
    })
}
