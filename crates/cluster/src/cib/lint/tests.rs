use failover::cib::Cib;

use super::lint;

/// Two directors and a witness; `mail` avoids `web`, which counts ping hosts.
const VALID: &str = r#"version = "0.1.0"

[properties]
no_quorum_policy = "stop"
ping_multiplier = 300

[[node]]
name = "a"

[[node]]
name = "b"

[[node]]
name = "w"
role = "witness"

[[vip]]
name = "web"
addresses = ["192.0.2.1/24"]
interface = "eth0"
prefer = { a = 200 }
migration_threshold = 3
failure_timeout = "10m"

[[vip]]
name = "mail"
addresses = ["192.0.2.2/24"]
interface = "eth0"
stickiness = 50
migration_threshold = 3
failure_timeout = "10m"

[[location]]
id = "up"
vip = "web"
score_attribute = "pingd"
all = [{ attribute = "pingd", operation = "defined" }]

[[colocation]]
id = "apart"
vip = "mail"
with = "web"
score = "never"
"#;

fn findings(text: &str, hosts: Option<u32>) -> Vec<String> {
    let findings = lint(&Cib::read(text.as_bytes()).unwrap(), hosts);
    findings.iter().map(ToString::to_string).collect()
}

#[test]
fn a_valid_document_has_no_findings() {
    assert_eq!(findings(VALID, None), [""; 0]);
    assert_eq!(findings(VALID, Some(3)), [""; 0]);
}

/// (name, old text, new text, findings)
const TABLE: &[(&str, &str, &str, &[&str])] = &[
    (
        "an unknown vip in a location",
        "vip = \"web\"\nscore",
        "vip = \"wob\"\nscore",
        &["error[unknown-vip] location up: there is no VIP called \"wob\"; the VIPs are web, mail"],
    ),
    (
        "an unknown vip in a colocation",
        "with = \"web\"",
        "with = \"wob\"",
        &["error[unknown-vip] colocation apart: there is no VIP called \"wob\"; the VIPs are web, mail"],
    ),
    (
        "an unknown vip in an order",
        "[[colocation]]",
        "[[order]]\nid = \"o\"\nfirst = \"x\"\nthen = \"web\"\n[[colocation]]",
        &["error[unknown-vip] order o: there is no VIP called \"x\"; the VIPs are web, mail"],
    ),
    (
        "a move of an unknown vip to an unknown node",
        "[[colocation]]",
        "[[move]]\nvip = \"x\"\nnode = \"y\"\n[[colocation]]",
        &[
            "error[unknown-node] move of x: there is no node called \"y\"; the directors are a, b",
            "error[unknown-vip] move of x: there is no VIP called \"x\"; the VIPs are web, mail",
        ],
    ),
    (
        "failures at a witness",
        "[[colocation]]",
        "[[failure]]\nvip = \"web\"\nnode = \"w\"\ncount = 1\n[[colocation]]",
        &["error[witness] failures of web at w: w is a witness and cannot own VIPs; the directors are \
           a, b"],
    ),
    (
        "a preference for an unknown node",
        "{ a = 200 }",
        "{ z = 200 }",
        &["error[unknown-node] vip web: there is no node called \"z\"; the directors are a, b"],
    ),
    (
        "a preference for a witness",
        "{ a = 200 }",
        "{ w = 200 }",
        &["error[witness] vip web: w is a witness and cannot own VIPs; the directors are a, b"],
    ),
    (
        "a vip that depends on itself",
        "with = \"web\"",
        "with = \"mail\"",
        &[
            "error[circle] colocation apart: circular dependency between mail and mail; remove one of the constraints",
        ],
    ),
    (
        "two vips that depend on each other",
        "score = \"never\"",
        "score = \"always\"\n[[colocation]]\nid = \"other\"\nvip = \"web\"\nwith = \"mail\"\nscore = 5",
        &[
            "error[circle] colocation apart: circular dependency between mail and web; remove one of the constraints",
            "error[circle] colocation other: circular dependency between web and mail; remove one of the constraints",
        ],
    ),
    (
        "two vips that avoid each other",
        "score = \"never\"",
        "score = \"never\"\n[[colocation]]\nid = \"other\"\nvip = \"web\"\nwith = \"mail\"\nscore = \"never\"",
        &[
            "warning[mutual] colocation apart: the placements of mail and web depend on each other; one constraint is enough; `with` is placed first",
        ],
    ),
    (
        "a colocation and an order in opposite directions",
        "score = \"never\"",
        "score = \"always\"\n[[order]]\nid = \"o\"\nfirst = \"mail\"\nthen = \"web\"",
        &[
            "error[circle] colocation apart: circular dependency between mail and web; remove one of the constraints",
            "error[circle] order o: circular dependency between web and mail; remove one of the constraints",
        ],
    ),
    (
        "a preference that outweighs pings",
        "{ a = 200 }",
        "{ a = 300 }",
        &[
            "warning[outweighed] vip web: it stays on a even if a reaches no ping host: the score of a is then 300, and that of b is 300, including 1 times 300 for ping hosts; use ping = { multiplier = 301 } or more, or keep the sum of preference and stickiness below 300",
        ],
    ),
    (
        "an infinite preference",
        "{ a = 200 }",
        "{ a = \"always\" }",
        &[
            "warning[outweighed] vip web: it stays on a even if a reaches no ping host: the score of a is then 1000000, and that of b is 300, including 1 times 300 for ping hosts; use numbers instead of \"always\"",
        ],
    ),
    (
        "no possible owner",
        "{ a = 200 }",
        "{ a = \"never\", b = \"never\" }",
        &[
            "warning[nowhere] vip web: every director has the score \"never\", so none can own it; allow at least one director",
        ],
    ),
    (
        "a rule that matches no node",
        "operation = \"defined\"",
        "operation = \"gt\", value = \"9000\"",
        &[
            "warning[never-matches] location up: no node can match this rule; compare #uname with the name of a node, and pingd with at most the number of ping hosts times the multiplier",
            "warning[outweighed] vip web: it stays on a even if a reaches no ping host: the score of a is then 200, and that of b is 0, including 1 times 300 for ping hosts; use ping = { multiplier = 501 } or more, or keep the sum of preference and stickiness below 300",
        ],
    ),
    (
        "a rule that contradicts itself",
        "all = [",
        "all = [{ attribute = \"#uname\", operation = \"eq\", value = \"a\" }, { attribute = \"#uname\", operation = \"eq\", value = \"b\" }, ",
        &[
            "warning[never-matches] location up: no node can match this rule; compare #uname with the name of a node, and pingd with at most the number of ping hosts times the multiplier",
            "warning[outweighed] vip web: it stays on a even if a reaches no ping host: the score of a is then 200, and that of b is 0, including 1 times 300 for ping hosts; use ping = { multiplier = 501 } or more, or keep the sum of preference and stickiness below 300",
        ],
    ),
    (
        "an unknown attribute",
        "score_attribute = \"pingd\"\nall = [{ attribute = \"pingd\", operation = \"defined\" }]",
        "score_attribute = \"load\"",
        &[
            "warning[counts-nothing] location up: no node has the attribute \"load\"; use score_attribute = \"pingd\"",
        ],
    ),
    (
        "an even number of voters",
        "[[node]]\nname = \"w\"\nrole = \"witness\"\n",
        "",
        &[
            "warning[even-voters] nodes: 2 voters: if the network splits them into halves, neither has a majority; add a node with role = \"witness\" to the file",
        ],
    ),
    (
        "an unsafe policy",
        "\"stop\"",
        "\"ignore\"",
        &["warning[unsafe-policy] properties: directors without a majority take over all VIPs, \
           although the majority owns them; set no_quorum_policy = \"stop\" in the file, and add a \
           witness"],
    ),
    (
        "all directors in standby",
        "name = \"a\"\n\n[[node]]\nname = \"b\"",
        "name = \"a\"\nstandby = true\n\n[[node]]\nname = \"b\"\nstandby = true",
        &["warning[all-standby] nodes: all directors are in standby, so no VIP has an owner; use \
           `lvsd node online NODE`"],
    ),
];

#[test]
fn errors_and_questionable_settings_are_found() {
    for (name, from, to, expected) in TABLE {
        let text = VALID.replacen(from, to, 1);
        assert_ne!(text, VALID, "{name}");
        assert_eq!(findings(&text, None), *expected, "{name}");
    }
}

#[test]
fn outweighed_pings_depend_on_the_number_of_ping_hosts() {
    let outweighed =
        |text: &str, hosts| findings(text, hosts).iter().any(|it| it.starts_with("warning[outweighed]"));
    let text = VALID.replace("{ a = 200 }", "{ a = 800 }");
    assert_eq!([Some(1), Some(2), Some(3)].map(|hosts| outweighed(&text, hosts)), [true, true, false]);
    // A group of two with Heartbeat's stickiness of 777, a preference of 3500, and a multiplier of 2000.
    let text = VALID.replace("{ a = 200 }", "{ a = 3500 }\nstickiness = 3108").replace("300", "2000");
    assert!(outweighed(&text, Some(3)));
    assert!(!outweighed(&text.replace("stickiness = 3108", "stickiness = 0"), Some(3)));
    // Preferences cannot outweigh a rule with the score "never".
    let text = VALID.replace("score_attribute = \"pingd\"", "score = \"never\"");
    let text = text
        .replace("operation = \"defined\"", "operation = \"lt\", value = \"1\"")
        .replace("200", "\"always\"");
    assert!(!outweighed(&text, Some(1)));

    assert_eq!(
        findings(VALID, Some(0)),
        [
            "warning[no-ping-hosts] vip web: its rules use ping hosts, but there are none; add ping = { hosts = [...] } \
          to the file"
        ]
    );
}
