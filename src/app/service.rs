//! Connects the listener, which receives the requests of CLI commands and other truemirror
//! processes, to the mirrors of this process. Each request is simply delegated to the component
//! that handles it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::failback::polls::SitePolls;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::failover::outside_positions::Signs;
use truemirror_domain::failover::source_liveness::{SILENT, VERDICT_WAIT};
use truemirror_domain::failover::waiting_consumers::WaitingConsumers;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::types::BrokerId;
use truemirror_failover::application_signs::read_signs;
use truemirror_failover::epochs;
use truemirror_kafka::membership::Identity;
use truemirror_readiness::finish::{FinishReport, FinishScope};
use truemirror_readiness::{Depth, Report};
use truemirror_server::{Forecasts, MirrorService, Sources, StatusSource};
use truemirror_sync::access::left_fences;
use truemirror_sync::jobs::Jobs;
use truemirror_sync::topics::stop::waiting_consumers;
use truemirror_wire::mirror_rpc::{
    DescribeCopiesRequest, DescribeCopiesResponse, DescribeFollowersRequest,
    DescribeReadinessRequest, EpochForecast, MirrorMember, MirrorRemovals, RemovalQuery,
};
use truemirror_wire::switch_record::SwitchResult;

use crate::probes::reaches_all_brokers;
use crate::view::View;

/// How long the final sync of ACLs, quotas and group configs may take when mirroring of a topic is
/// stopped.
const LAST_ROUNDS: Duration = Duration::from_secs(2);

/// The service that handles the listener's requests.
pub(crate) fn mirror_service(view: &View, status: StatusSource) -> MirrorService {
    let forecasts = Forecasts::new({
        let view = view.clone();
        move |mirror| {
            let forecaster = view.mirror(mirror)?.forecaster;
            Some(async move { forecaster.forecast().await }.boxed())
        }
    });

    let views = view.mirrors.clone();
    let mirrors = move || {
        let views = views.borrow();
        views.iter().map(|view| view.configured.clone()).collect()
    };

    let members = {
        let view = view.clone();
        move || {
            let others = view.others();
            std::iter::once(&view.this)
                .chain(&others)
                .map(member)
                .collect()
        }
    };

    let sidecar = Arc::clone(&view.this.sidecar_id);
    MirrorService::new(
        view.states.clone(),
        Arc::new(mirrors),
        status,
        Arc::new(members),
        sidecar,
        forecasts,
    )
    .with_sources(Arc::new(view.clone()))
}

fn member(identity: &Identity) -> MirrorMember {
    MirrorMember {
        sidecar: Arc::clone(&identity.sidecar_id),
        host: Arc::clone(&identity.advertised.host),
        port: i32::from(identity.advertised.port),
        broker_id: identity.broker_id.unwrap_or(BrokerId(-1)),
        version: Arc::clone(&identity.version),
    }
}

impl Sources for View {
    fn readiness(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Vec<u8>> {
        let view = self.clone();
        async move { serde_json::to_vec(&view.report(request).await).unwrap_or_default() }.boxed()
    }

    fn applications(&self, mirrors: Vec<Arc<str>>) -> BoxFuture<'static, Vec<u8>> {
        self.clone().applications_json(mirrors).boxed()
    }

    fn finish_report(
        &self,
        mirror: &str,
        scope: FinishScope,
    ) -> Option<BoxFuture<'static, FinishReport>> {
        let inspector = self.mirror(mirror)?.inspector;
        Some(async move { inspector.finish_report(&scope).await }.boxed())
    }

    fn unread_for_finish(
        &self,
        mirror: &str,
        topics: BTreeSet<Arc<str>>,
    ) -> Option<BoxFuture<'static, Vec<Arc<str>>>> {
        let inspector = self.mirror(mirror)?.inspector;
        Some(async move { inspector.unread_for_finish(topics).await }.boxed())
    }

    fn switch_report(&self, mirror: &str) -> BoxFuture<'static, Report> {
        let view = self.clone();
        let request = Depth::Lag.request(Some(mirror), SILENT);
        async move { view.report(request).await }.boxed()
    }

    fn lacks_path_to_source(&self, mirror: &Arc<str>) -> BoxFuture<'static, bool> {
        let view = self.clone();
        let mirror = Arc::clone(mirror);
        async move {
            let request = Depth::Contact.request(Some(&mirror), VERDICT_WAIT);
            let Some(source) = view.mirror(&mirror).map(|view| view.lister.context.source) else {
                return false;
            };
            let (report, has_all_paths) =
                tokio::join!(view.report(request), reaches_all_brokers(&source));

            let mut verdicts = report.mirrors.iter();
            let is_source_up = verdicts
                .any(|verdict| *verdict.mirror == *mirror && verdict.source.answers == Some(true));
            is_source_up && !has_all_paths
        }
        .boxed()
    }

    fn describe_copies(
        &self,
        request: DescribeCopiesRequest,
    ) -> BoxFuture<'static, DescribeCopiesResponse> {
        let mirror = self.mirror(&request.mirror_name);
        let refresh_interval = mirror
            .as_ref()
            .map(|view| view.lister.context.refresh_interval);
        let owners = mirror.map(|view| view.owners);

        Box::pin(async move {
            let observations = match owners {
                Some(owners) if request.is_forwarded => owners.observer.observe().await,
                Some(owners) => owners.observe().await,
                None => Observations::new(),
            };
            DescribeCopiesResponse::of(observations, refresh_interval)
        })
    }

    fn polls(&self, request: DescribeFollowersRequest) -> BoxFuture<'static, SitePolls> {
        let followers = self.mirror(&request.mirror_name).map(|view| view.followers);
        Box::pin(async move {
            match followers {
                Some(followers) if request.is_forwarded => followers.own_polls(),
                Some(followers) => followers.site_polls().await,
                None => SitePolls::default(),
            }
        })
    }

    fn signs(&self, mirror: &str) -> Option<BoxFuture<'static, Signs>> {
        let destination = self.mirror(mirror)?.lister.context.destination;
        Some(async move { read_signs(&destination).await }.boxed())
    }

    fn blocked_stop(&self, mirror: &str) -> Option<String> {
        truemirror_readiness::blocked_stop(
            &self.group.membership().borrow().members,
            &self.group.offers(),
            mirror,
        )
    }

    fn blocked_command(&self, mirror: &str) -> Option<String> {
        truemirror_readiness::blocked_command(
            &self.group.membership().borrow().members,
            &self.group.offers(),
            &self.this.sidecar_id,
            mirror,
        )
    }

    fn selector(&self, mirror: &str) -> Option<TopicSelector> {
        Some(self.mirror(mirror)?.lister.selector)
    }

    fn list(&self, mirror: &str) -> Option<BoxFuture<'static, Listing>> {
        let lister = self.mirror(mirror)?.lister;
        Some(async move { lister.list().await }.boxed())
    }

    fn source_ends(
        &self,
        mirror: &str,
        topics: BTreeSet<Arc<str>>,
    ) -> BoxFuture<'static, BTreeMap<Arc<str>, LogOffsets>> {
        let lister = self.mirror(mirror).map(|mirror| mirror.lister);
        async move {
            match lister {
                Some(lister) => lister.ends(&topics).await,
                None => BTreeMap::new(),
            }
        }
        .boxed()
    }

    fn epochs(&self, mirror: &str) -> Option<BoxFuture<'static, EpochForecast>> {
        let context = self.mirror(mirror)?.lister.context;
        Some(async move { epochs::forecast(&context).await }.boxed())
    }

    fn implies_fence(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> Option<BoxFuture<'static, bool>> {
        let switcher = self.mirror(mirror)?.switcher;
        Some(async move { switcher.implies_fence(&topics).await }.boxed())
    }

    fn check_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, SwitchResult>> {
        let switcher = self.mirror(mirror)?.switcher;
        Some(async move { Box::pin(switcher.dry_run(options, result)).await }.boxed())
    }

    fn prepare_switch(
        &self,
        mirror: &str,
        preparation_id: i64,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, Option<SwitchResult>>> {
        let preparations = self.mirror(mirror)?.switcher.preparations;
        Some(async move { preparations.poll(preparation_id, options, result).await }.boxed())
    }

    fn confirm_preparation(&self, mirror: &str, preparation_id: Option<i64>) -> bool {
        self.mirror(mirror)
            .is_some_and(|view| view.switcher.preparations.confirm(preparation_id))
    }

    fn repeat_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
    ) -> Option<BoxFuture<'static, Vec<String>>> {
        let switcher = self.mirror(mirror)?.switcher;
        Some(async move { switcher.repeat(&options).await }.boxed())
    }

    fn removals(&self, query: RemovalQuery) -> Option<BoxFuture<'static, MirrorRemovals>> {
        let previews = self.mirror(&query.mirror_name)?.previews;
        Some(async move { previews.answer(&query).await }.boxed())
    }

    fn waiting_consumers(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Option<WaitingConsumers>> {
        let source = self.mirror(mirror).map(|view| view.lister.context.source);
        Box::pin(async move { waiting_consumers::read(&source?, topics).await })
    }

    fn lift_left_fences(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let context = self.mirror(mirror).map(|view| view.lister.context);
        Box::pin(async move {
            match context {
                Some(context) => left_fences::lift(&context, topics)
                    .await
                    .map_err(|error| error.to_string()),
                None => Ok(()),
            }
        })
    }

    fn copy_configs(&self, mirror: &str, topics: BTreeSet<Arc<str>>) -> BoxFuture<'static, ()> {
        let configs = self.mirror(mirror).map(|view| view.configs);
        Box::pin(async move {
            if let Some(configs) = configs {
                let jobs = Arc::clone(&configs.context.jobs);
                // Each job logs its own failure. Mirroring of the topics is stopped even if one
                // fails.
                let _outcomes = tokio::join!(
                    configs.last_round(&topics),
                    tokio::time::timeout(LAST_ROUNDS, jobs.last_rounds(&Jobs::OF_SETTINGS))
                );
            }
        })
    }
}
