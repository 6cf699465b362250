//! Keeps the status page open at both sites of a real pair, through a switch, a disaster, a failover
//! and the return of the dead site.

use serde_json::{Value, json};

use crate::support::browser::Tab;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{done, operate};
use crate::support::pairs::plain_pair;
use crate::support::poll_until;
use crate::support::process::free_port;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{arrives, end, produce};

/// Compares the renderings of a live page with `/api/v1/active`. Each rendering sets the title. One
/// can be wrong, because the answer may change right after it. The next one must have noticed.
/// The verdicts arrive late, as those of a large cluster do.
const WATCHER: &str = r#"
    window.watch = { renderings: 0, contradictions: [] };
    {
      const ask = fetch;
      const delayed = (response) => new Promise((resolve) => setTimeout(resolve, 1500, response));
      window.fetch = (path, options) => (path.endsWith("readiness") ? ask(path, options).then(delayed) : ask(path, options));

      let [isBusy, wasWrong] = [false, false];
      const compare = async () => {
        if (isBusy || document.getElementById("age").textContent !== "live") return;
        isBusy = true;

        const text = document.querySelector("main").innerText;
        const named = [...text.matchAll(/(east|west)(?: is active|\nactive)|Active\s+(east|west),/g)].map((found) => found[1] ?? found[2]);
        const answer = await fetch("api/v1/active").then((response) => response.json()).catch(() => null);
        const isWrong = answer !== null && named.some((name) => name !== answer.cluster);
        if (isWrong && wasWrong) watch.contradictions.push({ named, answer });
        wasWrong = isWrong;
        watch.renderings += 1;
        setTimeout(() => (isBusy = false), 500);
      };
      const title = Object.getOwnPropertyDescriptor(Document.prototype, "title");
      Object.defineProperty(document, "title", { ...title, set(text) { title.set.call(this, text); queueMicrotask(compare); } });
    }"#;

struct Site {
    name: &'static str,
    daemon: Daemon,
    tab: Tab,
}

impl Site {
    async fn start(
        (name, own): (&'static str, &KafkaCluster),
        (other_name, other): (&str, &KafkaCluster),
        topic: &str,
    ) -> Self {
        // The page must find the process again after a restart.
        let address = format!("127.0.0.1:{}", free_port());
        let file = config(&other.bootstrap(), &own.bootstrap(), &[topic], "")
            .set("http.bind", &address)
            .set("listener.bind", format!("127.0.0.1:{}", free_port()))
            .set("destination.name", name)
            .set("mirror.source.name", other_name)
            .set("mirror.name", format!("{other_name}-to-{name}"))
            .set("mirror.pair", format!("{name}-to-{other_name}"))
            .set("mirror.policy.on_divergence", "recreate");
        let mut daemon = Daemon::start(&file);
        daemon.http_addr().await;

        let tab = Tab::open_with(&format!("http://{address}/"), WATCHER).await;
        Self { name, daemon, tab }
    }

    async fn assert_no_contradiction(&mut self) {
        let watch = self.tab.eval("watch").await;
        assert_eq!(watch["contradictions"], json!([]), "at {}", self.name);
    }

    /// Waits until the page has this headline, and the colour and the findings of `status`.
    async fn settles(&mut self, state: &str, headline: &str) {
        poll_until(&format!("{state} at {}", self.name), async || {
            self.assert_no_contradiction().await;
            let output = operate(&mut self.daemon, &["status", "--json"]).await;
            let status: Value =
                serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;

            let verdicts = status["mirrors"].as_array().unwrap().iter();
            let findings = verdicts.flat_map(|verdict| verdict["findings"].as_array().unwrap());
            let open = Vec::from_iter(findings.filter(|finding| finding["severity"] != "note"));
            let health = match output.status.code() {
                Some(0) => "good",
                _ if open.iter().any(|one| one["severity"] == "obstacle") => "bad",
                _ => "warn",
            };

            let items = self.tab.text_of("#to-do").await;
            let has_items = items.starts_with("No action needed.") == open.is_empty()
                && open
                    .iter()
                    .all(|one| items.contains(&format!("[{}]", one["code"].as_str().unwrap())));
            let is_settled = has_items
                && self.tab.text_of("#news").await == headline
                && self.tab.health().await == health;
            let page = self.tab.text_of("main").await;
            is_settled
                .then_some(())
                .ok_or_else(|| format!("{page}\n{status}"))
        })
        .await;
        self.tab
            .save_screenshots(&format!("{state}-at-{}", self.name))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_pages_never_name_another_active_cluster_than_their_site() {
    let lent = plain_pair().await;
    let (in_east, in_west) = (("east", lent.source), ("west", lent.destination));
    let topic = unique("orders");
    lent.source.create_topic(&topic, 3, 1, &[]).await;
    produce(lent.source, &topic, 0, &records(1, 10)).await;

    let mut west = Site::start(in_west, in_east, &topic).await;
    let mut east = Site::start(in_east, in_west, &topic).await;
    for site in [&mut east, &mut west] {
        site.settles("1-healthy", "east is active. The standby west is ready.")
            .await;
    }

    done(&mut west.daemon, &["switch", "--to", "west", "--yes"]).await;
    west.tab.save_screenshots("2-switching-at-west").await;
    produce(lent.destination, &topic, 0, &records(2, 10)).await;
    for site in [&mut east, &mut west] {
        site.settles("3-switched", "west is active. The standby east is ready.")
            .await;
    }

    // The active cluster hangs, with records that the standby lacks. Then its site dies.
    arrives(lent.destination, lent.source, &[&topic]).await;
    end(&mut east.daemon).await;
    produce(lent.destination, &topic, 0, &records(3, 5)).await;
    lent.destination.pause_all();
    east.daemon.start_again();
    west.settles("4-hanging", "west is active. truemirror cannot reach west.")
        .await;
    west.daemon.kill();
    west.tab.wait_for_text("#age", "disconnected").await;
    west.tab.save_screenshots("5-disaster-at-west").await;
    east.settles(
        "5-disaster",
        "The active cluster is unknown. truemirror cannot reach west.",
    )
    .await;

    operate(&mut east.daemon, &["failover", "--to", "east", "--yes"]).await;
    east.settles(
        "6-failed-over",
        "east is active. truemirror cannot reach west.",
    )
    .await;
    produce(lent.source, &topic, 0, &records(4, 10)).await;

    lent.destination.resume_all();
    west.daemon.start_again();
    for site in [&mut west, &mut east] {
        site.settles("7-returned", "east is active. Action is needed on 1 item.")
            .await;
        assert!(site.tab.text_of("#to-do").await.contains("[rescue-topic]"));
    }

    for site in [&mut west, &mut east] {
        site.assert_no_contradiction().await;
        assert!(site.tab.eval("watch.renderings").await.as_u64() > Some(5));
    }
}
