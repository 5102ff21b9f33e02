//! What director `a` of a pair with a witness may do after it has missed a version.

use std::sync::Arc;

use failover::NodeState;
use failover::cib::{Cib, Document, Voters};
use failover::core::View;
use failover::rollout::{Origin, Revision};
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use crate::cluster::{ClusterReport, fake};
use crate::rollout::follow::would_supersede;
use crate::rollout::text::checksum_of;
use crate::rollout::{Options, Peers, RolloutContext, apply, document};
use crate::support::events::Events;

struct Member {
    context: RolloutContext,
    report: watch::Sender<Arc<ClusterReport>>,
    _directory: TempDir,
}

impl Member {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (mut handle, _) = fake::handle();
        let report = watch::Sender::new(Arc::clone(&handle.report.borrow()));
        handle.report = report.subscribe();
        let peers = Peers { calls: fake::calls_with_trust(directory.path()), ..Peers::of(&handle) };
        let path = directory.path().join("lvsd.toml");
        let (director, _) = mpsc::channel(1);
        let context = RolloutContext::new(
            "a".to_owned(),
            path,
            directory.path(),
            Some(peers),
            director,
            Events::default(),
        );
        context.state.change_sharing(true);
        Self { context, report, _directory: directory }
    }

    fn change_view(&self, change: impl FnOnce(&mut View)) {
        self.report.send_modify(|report| change(&mut Arc::make_mut(report).view));
    }

    fn set_other_director(&self, state: NodeState) {
        self.change_view(|view| view.nodes[1].state = state);
    }

    fn change_cib(&self, change: impl FnOnce(&mut Cib)) {
        self.change_view(|view| {
            let mut cib = Cib::clone(view.document.cib());
            change(&mut cib);
            view.document = Document::write(&cib).unwrap();
        });
    }
}

#[tokio::test]
async fn a_reload_replaces_a_missing_version_only_if_no_director_or_member_depends_on_it() {
    let member = Member::new();
    let context = &member.context;
    let missing: &[u8] = b"# the missed version";
    let proposal = |origin| Revision {
        former: Some(checksum_of(missing)),
        author: context.author(origin),
        ..Revision::default()
    };
    let reload = proposal(Origin::Reload);
    assert!(!would_supersede(context, &reload).await);

    member.set_other_director(NodeState::Dead);
    assert!(would_supersede(context, &reload).await);
    assert!(!would_supersede(context, &proposal(Origin::Revert)).await);

    member.set_other_director(NodeState::Online);
    let voters =
        member.report.borrow().view.nodes.iter().map(|node| (node.member, node.name.clone())).collect();
    member.change_cib(|cib| cib.voters = Some(Voters::new(voters)));
    assert!(would_supersede(context, &reload).await);

    context.state.set_active(checksum_of(missing), &missing.into());
    assert!(!would_supersede(context, &reload).await);
}

#[tokio::test]
async fn a_lone_director_changes_no_version_of_an_unknown_signer() {
    let member = Member::new();
    member.set_other_director(NodeState::Dead);
    let (_, trust) = member.context.cluster().unwrap();
    for (signer, remedy) in
        [("b", "--single-copy"), ("c", "lvsd cluster recover"), ("newcomer", "lvsd cluster recover")]
    {
        member.change_cib(|cib| document::write(cib, &Revision::default(), signer, &trust));
        let report = apply::run(&member.context, Arc::default(), Origin::Apply, Options::default()).await;
        assert!(report.message.contains(remedy), "{signer}: {}", report.message);
    }
}
