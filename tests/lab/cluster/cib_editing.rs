//! `lvsd cib` and `lvsd vip explain` in a running cluster.

use std::fs;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::wait::until;

/// Runs a command and returns whether it succeeded, its output and its error output.
fn lvsd(cluster: &ThreeDirectors, index: usize, arguments: &[&str]) -> (bool, String, String) {
    let output = cluster.directors[index].lvsd(arguments.iter().copied());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), text(&output.stdout), text(&output.stderr))
}

/// Returns the document of a director.
fn query(cluster: &ThreeDirectors, index: usize) -> String {
    let (done, text, complaint) = lvsd(cluster, index, &["cib", "query"]);
    assert!(done, "{complaint}");
    text
}

#[test]
fn an_edited_document_is_previewed_and_replaced() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    until("all directors have the same document", || {
        query(&cluster, 0) == query(&cluster, 1) && query(&cluster, 1) == query(&cluster, 2)
    });
    let before = query(&cluster, 0);
    let version = before.split('"').nth(1).expect("a version").to_owned();
    let file = cluster.nodes[1].directory().join("cib.toml");
    let file = file.to_str().expect("a UTF-8 path");

    // Objects declared in the file can change only there.
    fs::write(file, before.replace("192.168.71.205/24", "192.168.71.206/24")).expect("a file");
    let (done, _, complaint) = lvsd(&cluster, 1, &["cib", "replace", file]);
    assert!(!done && complaint.contains("declared in lvsd.toml"), "{complaint}");

    // A location constraint moves the VIP. A dry run only predicts that.
    let location = format!(
        "\n[[location]]\nid = \"away\"\nvip = \"web\"\nscore = 500\n\
         all = [{{ attribute = \"#uname\", operation = \"eq\", value = \"{}\" }}]\n",
        NAMES[1]
    );
    fs::write(file, before.clone() + &location).expect("a file");
    let moves = format!("this would move web from {} to {}, because", NAMES[0], NAMES[1]);
    let (done, preview, complaint) = lvsd(&cluster, 1, &["cib", "replace", file, "--dry-run"]);
    assert!(done && preview.contains(&moves), "{preview}{complaint}");
    assert_eq!(query(&cluster, 1), before);
    assert!(cluster.has_vip(0));
    let (done, preview, complaint) = lvsd(&cluster, 1, &["cib", "replace", file, "--if-version", &version]);
    assert!(done && preview.contains(&moves), "{preview}{complaint}");
    cluster.until_owner(1);
    until("all directors have the change", || {
        (0..3).all(|index| query(&cluster, index).contains("id = \"away\""))
    });

    // A change of an outdated version is refused.
    let (done, _, complaint) = lvsd(&cluster, 2, &["cib", "replace", file, "--if-version", &version]);
    assert!(!done && complaint.contains(&format!("not {version}")), "{complaint}");
    let (done, _, complaint) = lvsd(&cluster, 2, &["cib", "replace", file]);
    assert!(!done && complaint.contains("is based on version"), "{complaint}");
    let (_, changes, _) = lvsd(&cluster, 2, &["cib", "diff", file]);
    assert!(changes.contains("document: version"), "{changes}");

    // `explain` names the reason and the next owner.
    until("explain names the location", || {
        let (_, message, _) = lvsd(&cluster, 2, &["vip", "explain", "web"]);
        message.starts_with(&format!(
            "web is on {}, because the score of {} is 500 (location away",
            NAMES[1], NAMES[1]
        ))
    });
    let (_, message, _) = lvsd(&cluster, 2, &["vip", "explain", "--without", NAMES[1]]);
    let expected = format!("without {}, web moves from {} to {}, because", NAMES[1], NAMES[1], NAMES[0]);
    assert!(message.starts_with(&expected), "{message}");

    // Single constraints can be replaced and removed.
    fs::write(file, location.replacen("500", "400", 1)).expect("a file");
    let (done, changes, complaint) = lvsd(&cluster, 2, &["cib", "set", file]);
    assert!(done && changes.contains("~ location away"), "{changes}{complaint}");
    let (done, changes, complaint) = lvsd(&cluster, 2, &["cib", "delete", "away", "--dry-run"]);
    assert!(done && changes.contains("- location away"), "{changes}{complaint}");
    let (done, _, complaint) = lvsd(&cluster, 2, &["cib", "delete", "absent"]);
    assert!(
        !done && complaint.contains("there is no constraint \"absent\"; the constraints: away"),
        "{complaint}"
    );
    until("all directors have the change", || {
        (0..3).all(|index| query(&cluster, index).contains("score = 400"))
    });

    // A document that was exported as XML can be imported again.
    let (done, xml, _) = lvsd(&cluster, 0, &["cib", "query", "--xml"]);
    assert!(done && xml.contains("<rsc_location"), "{xml}");
    fs::write(file, &xml).expect("a file");
    let (done, preview, complaint) = lvsd(&cluster, 1, &["cib", "replace", file, "--xml", "--dry-run"]);
    assert!(done && preview.contains("no changes: the document stays"), "{preview}{complaint}");
    let (done, changes, complaint) = lvsd(&cluster, 1, &["cib", "diff", file, "--xml"]);
    assert!(done && changes.is_empty(), "{changes}{complaint}");

    // A minority can read the document, but not write it.
    cluster.cut_off(0);
    until("the isolated director has no quorum", || !cluster.status(0).cluster.expect("a cluster").quorate);
    let (done, text, complaint) = lvsd(&cluster, 0, &["cib", "query"]);
    assert!(done && text.contains("id = \"away\"") && complaint.contains("no quorum"), "{complaint}");
    fs::write(file, text.replacen("score = 400", "score = 600", 1)).expect("a file");
    let (done, _, complaint) = lvsd(&cluster, 0, &["cib", "replace", file]);
    assert!(!done && complaint.contains("cannot change it"), "{complaint}");
    cluster.reconnect(0);
}

#[test]
fn a_move_against_a_constraint_is_refused() {
    let mut cluster = ThreeDirectors::new();
    let mail = "[[vip]]\nname = \"mail\"\naddresses = [\"192.168.71.206/24\"]\ninterface = \"eth0\"\n\
                prefer = { litsha21 = 200 }\n";
    cluster.start_with(&config(CLUSTER, &format!("{VIPS}{mail}")));
    cluster.until_settled();
    until("both VIPs are declared", || query(&cluster, 1).contains("name = \"mail\""));
    let file = cluster.nodes[1].directory().join("cib.toml");
    let file = file.to_str().expect("a UTF-8 path");
    let constraint =
        "\n[[colocation]]\nid = \"together\"\nvip = \"mail\"\nwith = \"web\"\nscore = \"always\"\n";
    fs::write(file, query(&cluster, 1) + constraint).expect("a file");
    let (done, _, complaint) = lvsd(&cluster, 1, &["cib", "replace", file]);
    assert!(done, "{complaint}");
    let places = |index: usize| {
        let vips = cluster.status(index).vips;
        vips.into_iter().map(|vip| vip.owner).collect::<Vec<_>>()
    };
    let both_at = |index: usize| vec![Some(NAMES[index].to_owned()); 2];
    until("both VIPs are at one director", || (0..3).all(|index| places(index) == both_at(0)));
    until("all directors have the change", || {
        (0..3).all(|index| query(&cluster, index) == query(&cluster, 1))
    });

    let before = query(&cluster, 2);
    let (done, _, complaint) = lvsd(&cluster, 2, &["vip", "move", "mail", NAMES[1]]);
    let expected = format!(
        "vip mail cannot move to {}: web is not there (together); move web there, or remove colocation together",
        NAMES[1]
    );
    assert!(!done && complaint.contains(&expected), "{complaint}");
    let (done, _, complaint) = lvsd(&cluster, 2, &["vip", "move", "mail"]);
    assert!(!done && complaint.contains("web is not there (together)"), "{complaint}");
    assert_eq!(query(&cluster, 2), before);

    // The error message names a remedy.
    let (done, _, complaint) = lvsd(&cluster, 2, &["vip", "move", "web", NAMES[1]]);
    assert!(done, "{complaint}");
    until("both VIPs have moved", || (0..3).all(|index| places(index) == both_at(1)));
}
