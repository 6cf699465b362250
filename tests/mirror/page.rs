//! The status page of real processes. `tests/page.rs` has the cases that need no broker.

#[path = "../page/browser.rs"]
mod browser;

/// For `tests/run full`: the page learns of a missing process with its next sample.
mod long {
    use super::browser::{document, text};
    use crate::support::daemon::{Daemon, config, member};
    use crate::support::kafka::{shared_pair, unique};
    use crate::support::steps::{wait_mirroring, wait_shared};
    use crate::support::{HANG, poll_until};

    async fn history(daemon: &mut Daemon) -> serde_json::Value {
        let (_, body) = daemon.get("/api/v1/history").await.unwrap();
        serde_json::from_str(&body).unwrap()
    }

    async fn wait_for_a_sample(daemon: &mut Daemon) {
        let mut samples = async || {
            let history = history(daemon).await;
            history["mirrors"][0]["age_seconds"]
                .as_array()
                .map(Vec::len)
        };
        let before = samples().await;
        poll_until("a sample", HANG, async || {
            (samples().await > before)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
    }

    #[tokio::test]
    async fn the_page_speaks_for_all_processes_and_names_a_missing_one() {
        const WELL: &str =
            "4 of 4 partitions mirror. If the source died now, no record would be missing.";
        let (source, destination) = shared_pair().await;
        let topic = unique("page");
        source.create_topic(&topic, 4, 1, &[]).await;
        let config = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
        let [mut one, mut other] =
            ["one", "other"].map(|name| Daemon::start(&member(&config, name, "")));
        let url = format!("http://{}/", one.http_addr().await);
        let shows = async |words: &str| {
            poll_until(words, HANG, async || {
                let page = document(&url).await;
                let headline = text(&page, "headline");
                (headline == WELL && page.contains(words))
                    .then_some(())
                    .ok_or(headline)
            })
            .await;
        };
        wait_shared(&mut [&mut one, &mut other], 4).await;
        wait_for_a_sample(&mut one).await;
        shows("Lag of process one").await;

        other.kill();
        wait_mirroring(&mut [&mut one], 4).await;
        wait_for_a_sample(&mut one).await;
        shows("Process other is missing").await;
    }
}
