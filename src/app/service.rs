//! Connects the listener, which receives the requests of CLI commands and other truemirror
//! processes, to the mirrors of this process. Each request is simply delegated to the component
//! that handles it.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use truemirror_domain::failback::polls::SitePolls;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::failover::source_liveness::VERDICT_WAIT;
use truemirror_domain::types::BrokerId;

use truemirror_kafka::membership::Identity;
use truemirror_readiness::{Depth, Report};
use truemirror_server::{ConfiguredMirror, Process, RunningMirror};
use truemirror_wire::mirror_rpc::{
    DescribeCopiesRequest, DescribeCopiesResponse, DescribeFollowersRequest,
    DescribeReadinessRequest, MirrorMember,
};

use crate::probes::reaches_all_brokers;
use crate::view::View;

fn member(identity: &Identity) -> MirrorMember {
    MirrorMember {
        sidecar: Arc::clone(&identity.sidecar_id),
        host: Arc::clone(&identity.advertised.host),
        port: i32::from(identity.advertised.port),
        broker_id: identity.broker_id.unwrap_or(BrokerId(-1)),
        version: Arc::clone(&identity.version),
    }
}

impl Process for View {
    fn configured_mirrors(&self) -> Vec<ConfiguredMirror> {
        let views = self.mirrors();
        views.iter().map(|view| view.configured.clone()).collect()
    }

    fn running_mirror(&self, mirror: &str) -> Option<Arc<RunningMirror>> {
        Some(self.mirror(mirror)?.running)
    }

    fn members(&self) -> Vec<MirrorMember> {
        let others = self.others();
        std::iter::once(&self.this)
            .chain(&others)
            .map(member)
            .collect()
    }

    fn report(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Report> {
        let view = self.clone();
        async move { view.report(request).await }.boxed()
    }

    fn applications(&self, mirrors: Vec<Arc<str>>) -> BoxFuture<'static, Vec<u8>> {
        self.clone().applications_json(mirrors).boxed()
    }

    fn lacks_path_to_source(&self, mirror: &Arc<str>) -> BoxFuture<'static, bool> {
        let view = self.clone();
        let mirror = Arc::clone(mirror);
        async move {
            let request = Depth::Contact.request(Some(&mirror), VERDICT_WAIT);
            let Some(source) = view.mirror(&mirror).map(|view| view.context.source) else {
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
        let refresh_interval = mirror.as_ref().map(|view| view.context.refresh_interval);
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
}
