use status::sample::rich;
use strum::VariantArray;

use super::*;

#[test]
fn the_reference_lists_all_codes() {
    let rows =
        include_str!("../../../docs/reference/doctor.md").lines().filter_map(|line| line.strip_prefix("| `"));
    let documented: BTreeSet<&str> = rows.filter_map(|row| row.split('`').next()).collect();
    assert_eq!(documented, Code::VARIANTS.iter().map(<&str>::from).collect());
}

#[test]
fn a_peer_with_another_version_or_clock_is_found() {
    let table = [
        (None, None, &[][..]),
        (Some("0.1.0"), Some(-1.2), &[]),
        (
            Some("0.3.0"),
            Some(0.0),
            &["the node runs 0.3.0, and this director runs 0.1.0; finish the upgrade"],
        ),
        (
            Some(""),
            None,
            &["the node runs an earlier release, and this director runs 0.1.0; finish the upgrade"],
        ),
        (Some("0.1.0"), Some(-3600.0), &["its clock is 3600 s behind this director's"]),
    ];
    for (version, offset, expected) in table {
        let mut status = rich();
        let peer = &mut status.cluster.as_mut().unwrap().nodes[1];
        (peer.version, peer.clock_offset_seconds) = (version.map(Into::into), offset);
        let found = findings::findings(&Config::default(), &status, &Host::default());
        assert_eq!(found.iter().map(|finding| &finding.what).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn only_findings_that_concern_the_move_of_a_vip_predict_a_loss() {
    let mut status = rich();
    let service = &mut status.services[0];
    (service.name, service.vip, service.serving) = ("http".into(), Some("web".into()), 1);
    for (realserver, (name, weight)) in service.realservers.iter_mut().zip([("busy", 1), ("idle", 0)]) {
        (realserver.name, realserver.effective_weight) = (name.into(), weight);
    }
    let table = [
        (Code::RealserverLacksVip, "realserver http/busy", "web", true),
        (Code::RealserverLacksVip, "realserver http/busy", "mail", false),
        (Code::RealserverLacksVip, "realserver http/idle", "web", false),
        (Code::RealserverAnswersArp, "realserver http/idle", "web", true),
        (Code::StatusProblem, "service http", "web", false),
        (Code::StatusProblem, "vip mail", "web", false),
        (Code::StatusProblem, "link 1 to litsha22", "web", false),
        (Code::PeerFile, "node litsha22", "web", true),
        (Code::PeerClock, "node litsha22", "web", false),
    ];
    for (code, object, vip, expected) in table {
        assert_eq!(
            predicts_loss(&code.finding(object, "", ""), &status, vip),
            expected,
            "{code:?} {object} {vip}"
        );
    }
}
