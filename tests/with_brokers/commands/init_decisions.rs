//! Tests the choices that `truemirror init` makes for the user (repair policy, topic selection, ACL
//! sync) and how it explains them. Also tests how it validates the controller addresses of each
//! site, which truemirror needs in order to truncate logs.

use std::path::PathBuf;

use tempfile::TempDir;
use truemirror_config::Config;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::Method;

use super::init::typed;
use crate::support::kafka::shared_pair;
use crate::support::operate::{check, offline};
use crate::support::process::free_port;

/// One run without a terminal between the shared clusters.
struct Run {
    code: Option<i32>,
    printed: String,
    file: PathBuf,
    _directory: TempDir,
}

async fn init(arguments: &str) -> Run {
    let (eu, us) = shared_pair().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("my pair.toml");
    let line = format!(
        "--source {} --destination {} --topics init-none {arguments}",
        eu.bootstrap(),
        us.bootstrap()
    );
    let (code, printed) = offline("init", &file, &Vec::from_iter(line.split_whitespace())).await;
    Run {
        code,
        printed,
        file,
        _directory: directory,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_for_both_directions_says_that_diverged_topics_are_deleted_and_what_to_run_next() {
    let run = init("--pair eu,us").await;
    assert_eq!(run.code, Some(0), "{}", run.printed);

    let written = std::fs::read_to_string(&run.file).unwrap();
    assert_eq!(
        written
            .matches("\nmirror.policy.on_divergence = \"recreate\"\n")
            .count(),
        2
    );
    for decision in [
        "eu diverges while it is the standby",
        "us diverges while it is the standby",
        "DELETES the topic",
        "There is no write fence",
        "ACLs are not synced",
        "a new topic on eu is not mirrored",
    ] {
        assert!(written.contains(decision), "{decision}: {written}");
        assert!(
            run.printed.contains(decision),
            "{decision}: {}",
            run.printed
        );
    }
    assert!(written.contains("\nkeep_deleted = \"7d\"\n"), "{written}");
    assert!(
        run.printed.contains("keep_deleted is \"7d\""),
        "{}",
        run.printed
    );

    let file = run.file.display();
    let mut rest = run.printed.as_str();
    for line in [
        &format!("truemirror check --config '{file}'\n"),
        &format!("truemirror run --config '{file}' --site us\n"),
        &format!("truemirror run --config '{file}' --site eu\n"),
        &format!("truemirror status --config '{file}'\n"),
        "at us, accessible from localhost only: http://127.0.0.1:9495/\n",
        "at eu, accessible from localhost only: http://127.0.0.1:9497/\n",
    ] {
        rest = rest.split_once(line).expect(&run.printed).1;
    }
    for word in ["source", "destination", "eu-to-us", "--grants"] {
        assert!(!run.printed.contains(word), "{}", run.printed);
    }

    for site in ["eu", "us"] {
        assert!(
            Config::load(&run.file, Some(site))
                .unwrap()
                .log
                .hide_records
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_init_disables_topic_deletion_and_the_reversed_config_logs_no_record_contents() {
    let (_, us) = shared_pair().await;
    let run = init(&format!(
        "--destination-controllers {} --destination-takeover bind=127.0.0.1:{}",
        us.controller(),
        free_port()
    ))
    .await;
    let config = Config::load(&run.file, None).expect(&run.printed);
    assert_eq!(config.mirrors[0].policy.on_divergence, OnDivergence::Fail);
    assert_eq!(config.mirrors[0].fill.method, Method::Takeover);

    let (_, reverse_config) = offline("reverse", &run.file, &[]).await;
    assert!(
        Config::parse("back", &reverse_config, None)
            .unwrap()
            .log
            .hide_records
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_controller_addresses_are_rejected_with_the_cause() {
    let (eu, us) = shared_pair().await;
    let closed = format!("127.0.0.1:{}", free_port());
    let bind = format!("bind={closed}");
    for (controllers, keys, code, wanted) in [
        (us.bootstrap(), vec![&*bind], 1, "is a broker"),
        (
            eu.controller(),
            vec![&bind],
            1,
            "is a controller, but not of us",
        ),
        (
            us.controller(),
            vec![],
            2,
            "add --destination-takeover bind=IP:PORT",
        ),
        (us.controller(), vec!["broker_id=1"], 2, "has the id 1"),
        (us.controller(), vec![&bind, "port=1"], 1, "unknown setting"),
        (closed.clone(), vec![&bind], 1, "security.protocol=PROTOCOL"),
        (
            closed.clone(),
            vec![&bind, "security.protocol=PLAINTEXT"],
            0,
            "WARNING: this host cannot reach the controllers of us",
        ),
    ] {
        let mut line = format!("--pair eu,us --destination-controllers {controllers}");
        line.extend(
            keys.iter()
                .map(|key| format!(" --destination-takeover {key}")),
        );
        let run = init(&line).await;
        assert_eq!(run.code, Some(code), "{line}: {}", run.printed);
        assert!(run.printed.contains(wanted), "{line}: {}", run.printed);
        assert_eq!(run.file.exists(), code == 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interactive_init_prompts_for_the_controllers_of_each_site_with_python() {
    let (eu, us) = shared_pair().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let answers = [
        ("a migration or a standby", ""),
        ("Name of the active cluster", "eu"),
        ("Name of the standby", "us"),
        ("able to fail back", ""),
        ("Brokers of eu", &eu.bootstrap()),
        ("Brokers of us", &us.bootstrap()),
        ("Topics to mirror", "init-none"),
        ("Controllers of eu", &us.controller()),
        ("is a controller, but not of eu", &eu.controller()),
        ("Host of truemirror at eu", "0.0.0.0:9095"),
        (
            "cannot connect to 0.0.0.0",
            &format!("localhost:{}", free_port()),
        ),
        ("Controllers of us", ""),
        ("Run truemirror check now?", "no"),
    ];
    let seen = typed(&file, &answers).await;
    assert!(
        seen.contains("TRUNCATES") && seen.contains("DELETES"),
        "{seen}"
    );

    for (site, policy, method) in [
        ("eu", OnDivergence::Truncate, Method::Takeover),
        ("us", OnDivergence::Recreate, Method::Append),
    ] {
        let mirror = Config::load(&file, Some(site)).unwrap().mirrors.remove(0);
        assert_eq!(
            (mirror.policy.on_divergence, mirror.fill.method),
            (policy, method)
        );
    }
    let (_, printed) = check(&file, &["--site", "eu"]).await;
    assert!(printed.contains("as broker 900"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_includes_future_topics_and_syncs_no_acls_without_an_authorizer() {
    let (old, new) = shared_pair().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let (from, to) = (old.bootstrap(), new.bootstrap());

    let arguments = [
        "--migration",
        "--copy-acls",
        "--source",
        &from,
        "--destination",
        &to,
    ];
    let (code, printed) = offline("init", &file, &arguments).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(
        printed.contains("ACLs are not synced, because new does not use them."),
        "{printed}"
    );

    let mirror = &Config::load(&file, None).unwrap().mirrors[0];
    assert!(mirror.topics.filter.matches("created-next-week"));
    assert!(mirror.acls.filter.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_without_a_group_exclusion_syncs_the_offsets_of_sink_connectors() {
    let (old, new) = shared_pair().await;
    let directory = tempfile::tempdir().unwrap();
    let imported = directory.path().join("mm2.properties");
    let text = include_str!("../../data/imports/sink-groups.properties")
        .replace("eu.example.org:9092", &old.bootstrap())
        .replace("us.example.org:9092", &new.bootstrap());
    std::fs::write(&imported, text).unwrap();

    let file = directory.path().join("truemirror.toml");
    let (code, printed) = offline("init", &file, &["--from", imported.to_str().unwrap()]).await;
    assert_eq!(code, Some(0), "{printed}");

    let mirror = &Config::load(&file, None).unwrap().mirrors[0];
    assert!(mirror.groups.filter.matches("connect-s3-sink"));
}
