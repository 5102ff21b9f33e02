//! Predicted placements, and refused moves.

use failover::cib::Cib;
use failover::core::View;
use failover::{NodeState, NotReady, Role};

use crate::cib::sample::{TEXT, cluster_state, id};

const FROM_DOCUMENT: &str = "from the document (`lvsd cib query`, `lvsd cib replace`)";

#[test]
fn a_prediction_follows_the_constraints_of_the_document() {
    // (addition to the document, the owners of web and mail)
    let table = [
        ("", [Some(0), Some(1)]),
        (
            "[[colocation]]\nid = \"together\"\nvip = \"mail\"\nwith = \"web\"\nscore = \"always\"\n",
            [Some(0), Some(0)],
        ),
        ("[[location]]\nid = \"away\"\nvip = \"web\"\nscore = \"never\"\nall = []\n", [None, Some(1)]),
        (
            "[[location]]\nid = \"away\"\nvip = \"web\"\nscore = \"never\"\nall = []\n\
             [[order]]\nid = \"it\"\nfirst = \"web\"\nthen = \"mail\"\n",
            [None, None],
        ),
        (
            "[[location]]\nid = \"pinged\"\nvip = \"web\"\nscore = 500\n\
             all = [{ attribute = \"#uname\", operation = \"eq\", value = \"b\" }]\n",
            [Some(1), Some(1)],
        ),
    ];
    for (more, expected) in table {
        let text = format!("{TEXT}\n{more}");
        let cib = Cib::read(text.as_bytes()).unwrap();
        let then: Vec<_> = cluster_state(TEXT, |_| {}).predict(&cib).iter().map(|it| it.then).collect();
        assert_eq!(then, expected.map(|place| place.map(id)), "{more}");
    }
}

#[test]
fn a_new_move_does_not_wait_for_the_checks_of_its_target() {
    let state = cluster_state(TEXT, |view| view.nodes[1].status.not_ready = Some(NotReady::Checks));
    let mut cib = Cib::clone(state.committed());
    cib.moves.insert("web".into(), "b".into());
    assert_eq!(state.predict(&cib)[0].then, Some(id(1)));
    assert_eq!(state.predict_change(&cib, &cib)[0].then, Some(id(0)), "an earlier move waits");
}

#[test]
fn nodes_are_matched_by_name_not_by_order() {
    let reordered = TEXT.replace("name = \"a\"", "name = \"x\"").replace("name = \"b\"", "name = \"a\"");
    let reordered = reordered.replace("name = \"x\"", "name = \"b\"");
    let state = cluster_state(&reordered, |view| view.vips[0].owner = None);
    let then: Vec<_> = state.predict(state.committed()).iter().map(|it| it.then).collect();
    assert_eq!(then, [Some(id(0)), Some(id(1))], "web prefers a, which is the first of the file");
}

#[test]
fn colocated_vips_can_be_taken_over_together() {
    let together = "[[colocation]]\nid = \"it\"\nvip = \"mail\"\nwith = \"web\"\nscore = \"always\"\n";
    let state = cluster_state(&format!("{TEXT}\n{together}"), |view| view.vips[1].owner = Some(id(0)));
    let takeovers = state.takeovers();
    let then: Vec<_> = takeovers.iter().map(|it| (it.vip.as_str(), it.then)).collect();
    assert_eq!(then, [("web", Some(id(1))), ("mail", Some(id(1)))]);
}

#[test]
fn the_majority_configuration_is_determined_as_by_the_dc() {
    type Change = fn(&mut View);
    let others_differ: Change = |view| {
        view.leader = Some(id(1));
        view.nodes[1].status.config_digest = 8;
        view.nodes[2].state = NodeState::Unknown;
    };
    let without_dc_heartbeats: Change = |view| {
        view.nodes[0].status.config_digest = 8;
        view.nodes[2].status.peers_heard = [id(1), id(2)].into_iter().collect();
    };
    // (name, change of the cluster, the other node that can own mail)
    let table = [
        ("equal files", (|_| {}) as Change, Some("a")),
        ("two files: that of the DC", others_differ, None),
        ("two files, and a node that does not hear the DC", without_dc_heartbeats, None),
    ];
    for (name, change, taker) in table {
        let prospects = cluster_state(TEXT, change).predict(&Cib::read(TEXT.as_bytes()).unwrap());
        let ready = prospects[1].candidates.iter().filter(|chance| chance.move_error.is_none());
        let ready: Vec<&str> = ready.map(|chance| chance.name.as_str()).collect();
        assert_eq!(ready, taker.into_iter().chain(["b"]).collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn a_move_to_an_unsuitable_node_is_refused() {
    type Row = (&'static str, fn(&mut View), &'static str, usize, Option<&'static str>);
    // (name, change of the cluster, vip, node, refusal)
    let table: [Row; 8] = [
        ("a possible owner", |_| {}, "web", 1, None),
        ("the owner", |_| {}, "web", 0, None),
        ("a witness", |_| {}, "web", 2, Some("it is a witness")),
        ("a dead node", |view| view.nodes[1].state = NodeState::Dead, "web", 1, Some("it is not heard")),
        (
            "missing connections",
            |view| view.nodes[1].status.not_ready = Some(NotReady::Checks),
            "web",
            1,
            None,
        ),
        (
            "no realservers",
            |view| view.nodes[1].status.connectivity.realservers = 0,
            "web",
            1,
            Some("it reaches no realserver or no ping host"),
        ),
        (
            "a different file",
            |view| view.nodes[1].status.config_digest = 8,
            "web",
            1,
            Some("its file differs from that of most nodes; give all directors the same lvsd.toml"),
        ),
        (
            "an unknown vip",
            |_| {},
            "news",
            1,
            Some("the active document does not declare it; give all directors the same lvsd.toml"),
        ),
    ];
    for (name, change, vip, node, expected) in table {
        assert_eq!(cluster_state(TEXT, change).move_error(vip, id(node)).as_deref(), expected, "{name}");
    }
}

#[test]
fn a_move_that_the_document_forbids_is_refused_with_a_remedy() {
    let with_web =
        |score| format!("[[colocation]]\nid = \"it\"\nvip = \"mail\"\nwith = \"web\"\nscore = \"{score}\"\n");
    let at_b = "all = [{ attribute = \"#uname\", operation = \"eq\", value = \"b\" }]\n";
    let off = |vip, score| format!("[[location]]\nid = \"off\"\nvip = \"{vip}\"\nscore = {score}\n{at_b}");
    let never = "\"never\"";
    let nowhere = "[[location]]\nid = \"out\"\nvip = \"web\"\nscore = \"never\"\n";
    let order = "[[order]]\nid = \"it\"\nfirst = \"web\"\nthen = \"mail\"\n";
    let failed = "[[failure]]\nvip = \"web\"\nnode = \"b\"\ncount = 3\n";
    // (name, addition to the document, vip, node, the refusal without the end of the remedy)
    let table = [
        (
            "a colocation with a vip on another node",
            with_web("always"),
            "mail",
            1,
            Some("web is not there (it); move web there, or remove colocation it "),
        ),
        ("a colocation with a vip on that node", with_web("always"), "mail", 0, None),
        ("a vip on which another depends", with_web("always"), "web", 1, None),
        (
            "a vip to avoid on that node",
            with_web("never"),
            "mail",
            0,
            Some("not together with web (it); move web elsewhere first, or remove colocation it "),
        ),
        ("a vip to avoid on another node", with_web("never"), "mail", 1, None),
        ("a location", off("web", never), "web", 1, Some("location off; remove location off ")),
        ("a location of another vip", off("mail", never), "web", 1, None),
        ("a location with a finite score", off("web", "-900"), "web", 1, None),
        (
            "an order after a vip without an owner",
            format!("{nowhere}{order}"),
            "mail",
            0,
            Some("web has no owner (it); find out why web has no owner, or remove order it "),
        ),
        ("an order after a vip with an owner", order.to_owned(), "mail", 0, None),
        (
            "failures beside a ban",
            format!("{failed}{}", off("web", never)),
            "web",
            1,
            Some("location off; remove location off "),
        ),
    ];
    for (name, more, vip, node, expected) in table {
        let refusal = cluster_state(&format!("{TEXT}\n{more}"), |_| {}).move_error(vip, id(node));
        assert_eq!(refusal, expected.map(|expected| format!("{expected}{FROM_DOCUMENT}")), "{name}");
    }
    // (old text, new text, refusal)
    let table = [
        (
            "name = \"b\"\n",
            "name = \"b\"\nstandby = true\n",
            "it is in standby; run `lvsd node online b` first",
        ),
        (
            "{ a = 200 }",
            "{ b = \"never\" }",
            "lvsd.toml has prefer = \"never\" for it; change `prefer` of web in lvsd.toml",
        ),
    ];
    for (from, to, expected) in table {
        let state = cluster_state(&TEXT.replace(from, to), |_| {});
        assert_eq!(state.move_error("web", id(1)).as_deref(), Some(expected));
    }
}

#[test]
fn the_best_alternative_director_is_found() {
    let director = TEXT.replace("role = \"witness\"\n", "");
    let spread = |text: &str| text.replace("{ a = 200 }", "{ a = 200, b = -5 }");
    let moved = format!("{TEXT}\n[[move]]\nvip = \"web\"\nnode = \"a\"\n");
    let apart = "\n[[colocation]]\nid = \"it\"\nvip = \"web\"\nwith = \"mail\"\nscore = \"never\"\n";
    // (name, document, where web would go)
    let table = [
        ("the only other director", TEXT.to_owned(), Ok(id(1))),
        ("a moved vip", moved, Ok(id(1))),
        ("the one with fewer vips", director.clone(), Ok(id(1))),
        ("the one that it does not avoid", spread(&director), Ok(id(2))),
        ("the one that no constraint forbids", format!("{director}{apart}"), Ok(id(2))),
        (
            "none",
            format!("{TEXT}{apart}"),
            Err("no other director can own it (b: not together with mail (it); c: is a witness)".to_owned()),
        ),
    ];
    for (name, text, expected) in table {
        let state = cluster_state(&text, |view| view.nodes[2].role = Role::Director);
        assert_eq!(state.best_alternative("web"), expected, "{name}");
    }
}

#[test]
fn a_prediction_skips_empty_slots_and_counts_only_voters() {
    let slots = [1, 4, 8].map(id);
    let state = cluster_state(TEXT, |view| {
        for (node, slot) in view.nodes.iter_mut().zip(slots) {
            node.member = failover::MemberId::of_slot(slot);
            node.status.peers_heard = slots.into_iter().collect();
        }
        view.leader = Some(slots[0]);
        view.voters = 2;
        view.nodes[2].is_voter = false;
        view.vips[0].owner = Some(slots[0]);
        view.vips[1].owner = Some(slots[1]);
    });
    let predicted = state.predict(state.committed());
    let owners: Vec<_> = predicted.iter().map(|it| (it.name(it.then), it.candidates.len())).collect();
    assert_eq!(owners, [(Some("a"), 3), (Some("b"), 3)]);
    assert_eq!(state.best_alternative("web"), Ok(slots[1]));
    assert_eq!(state.without(slots[1]).votes(), (1, 2));
}
