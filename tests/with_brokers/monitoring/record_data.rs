//! Tests that keys and values stay in the data path, whatever kind of divergence truemirror finds.

use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config, state_topic, verified};
use crate::support::kafka::unique;
use crate::support::operate::{offline, operate, text};
use crate::support::pairs::proxied_pair;
use crate::support::producer::TestRecord;
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{FETCH, on_records_with};
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end, produce};
use crate::verification::background::alter;

const MARK: &str = "MARK";

/// How a key that is not text would show the mark, and the checksum that would confirm a guess.
const TRACES: [&str; 3] = [MARK, "4d41524b", "CRC"];

fn marked(value: &str) -> [TestRecord; 1] {
    [TestRecord::new(
        &format!("{MARK}\n"),
        &format!("{MARK} {value}"),
    )]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_kind_of_divergence_shows_a_key_or_value_outside_of_verify() {
    let lent = proxied_pair().await;
    let (source, destination) = (lent.source, lent.destination);
    let topics = ["differs", "ahead", "written", "recreated", "altered"].map(unique);
    let topics = topics.each_ref().map(String::as_str);
    let [differs, ahead, written, recreated, altered] = topics;

    for topic in topics {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &marked("first")).await;
    }
    destination.create_topic(differs, 1, 1, &[]).await;
    produce(destination, differs, 0, &marked("other")).await;
    let file = verified(&config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &topics,
        "",
    ));
    let mut daemon = Daemon::start(&file.clone().set("log.level", "debug"));
    arrives(source, destination, &[ahead, written, recreated, altered]).await;
    wait_mirrored(&mut daemon, written, 0).await;

    produce(destination, written, 0, &marked("of another writer")).await;
    produce(source, written, 0, &marked("second")).await;
    wait_failed(&mut daemon, written, 0, &[]).await;

    end(&mut daemon).await;
    let mut shown = daemon.log();
    produce(destination, ahead, 0, &marked("of another writer")).await;
    source.delete_topic(recreated).await;
    source.create_topic(recreated, 1, 1, &[]).await;
    produce(source, recreated, 0, &marked("new")).await;

    let words = b"as it was written";
    let alteration = on_records_with(words.to_vec(), u64::MAX, move |answer| {
        let mut batch = answer.records.take().unwrap().to_vec();
        alter(&mut batch, words);
        answer.records = Some(batch.into());
    });
    source
        .proxy()
        .add(Rule::on(FETCH, Action::ReplaceAnswer(alteration)));
    produce(source, altered, 0, &marked("as it was written")).await;
    daemon.start_again();
    wait_mirrored(&mut daemon, altered, 0).await;
    source.proxy().clear();
    for topic in topics {
        wait_failed(&mut daemon, topic, 0, &[]).await;
    }

    for line in ["status", "status --json", "describe", "describe --json"] {
        let output = operate(&mut daemon, &Vec::from_iter(line.split(' '))).await;
        shown.push(text(&output.stdout) + &text(&output.stderr));
    }
    for path in [
        "/",
        "/metrics",
        "/api/v1/status",
        "/api/v1/peers",
        "/api/v1/readiness",
    ] {
        shown.push(daemon.get(path).await.unwrap().1);
    }
    let states = state_topic(&topics);
    shown.extend(read_all(&destination.direct_bootstrap(), &states, "read_uncommitted").await);
    shown.extend(daemon.log());

    assert!(
        shown
            .iter()
            .any(|text| text.contains("value hidden (10 bytes)"))
    );
    for text in shown {
        assert!(!TRACES.iter().any(|trace| text.contains(trace)), "{text}");
    }

    // A caller who can read both clusters sees the records, and so does a log that is asked to.
    let (_, report) = offline("verify", &daemon.config_file(), &["--topics", differs]).await;
    assert!(report.contains("MARK other"), "{report}");

    end(&mut daemon).await;
    let mut daemon = Daemon::start(&file.set("log.hide_records", false));
    operate(&mut daemon, &["recover", "--topics", differs]).await;
    daemon
        .wait_logged(&["records that differ", "MARK other"])
        .await;
    assert!(!daemon.status().await.unwrap().to_string().contains(MARK));
}
