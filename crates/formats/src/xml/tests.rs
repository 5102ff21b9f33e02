use std::collections::BTreeMap;

use failover::Score;
use failover::cib::{Cib, Imported};

use super::read;
use super::{Dialect, write};

const DOCUMENT: &str = include_str!("../../../../tests/fuzz/seeds/cib/document.toml");
const LISTING: &str = include_str!("../../../../tests/fuzz/seeds/cib/listing.xml");

fn import(text: &str) -> Imported {
    read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn refusal(text: &str) -> String {
    read(text.as_bytes()).expect_err(text).to_string()
}

fn cib(crm_config: &str, resources: &str, constraints: &str) -> String {
    let node = |name: &str| format!("<node id=\"{name}\" uname=\"{name}\" type=\"normal\"/>");
    format!(
        "<cib epoch=\"1\"><configuration>\n<crm_config><cluster_property_set id=\"boot\">{crm_config}\
         </cluster_property_set></crm_config>\n<nodes>{}{}</nodes>\n<resources>{resources}</resources>\n\
         <constraints>{constraints}</constraints>\n</configuration><status><x/></status></cib>",
        node("a"),
        node("b")
    )
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn values(pairs: Pairs<'_>) -> String {
    let pair =
        |(name, value): &(&str, &str)| format!("<nvpair id=\"{name}\" name=\"{name}\" value=\"{value}\"/>");
    pairs.iter().map(pair).collect::<Vec<_>>().concat()
}

fn primitive(id: &str, agent: &str, pairs: &[(&str, &str)]) -> String {
    format!(
        "<primitive id=\"{id}\" class=\"ocf\" type=\"{agent}\"><instance_attributes id=\"{id}-i\"><attributes>{}\
         </attributes></instance_attributes></primitive>",
        values(pairs)
    )
}

fn address(id: &str, ip: &str) -> String {
    primitive(id, "IPaddr", &[("ip", ip), ("cidr_netmask", "24"), ("nic", "eth0")])
}

/// Failure counts belong to the status, which is not imported. Timeouts of failures have the defaults of the file.
fn without_failures(mut cib: Cib) -> Cib {
    cib.failures.clear();
    for vip in &mut cib.declaration.vips {
        vip.migration_threshold = 3;
        vip.failure_timeout = std::time::Duration::from_secs(600);
    }
    cib
}

#[test]
fn an_exported_document_is_imported_unchanged() {
    let mut documents = 0;
    // The complete document, and without one line.
    for line in DOCUMENT.lines() {
        let Ok(cib) = Cib::read(DOCUMENT.replacen(line, "", 1).as_bytes()) else { continue };
        documents += 1;
        for dialect in [Dialect::Heartbeat, Dialect::Pacemaker] {
            let text = write(&cib, dialect);
            let imported = import(&text);
            assert_eq!(imported.cib, without_failures(cib.clone()), "{text}");
            assert!(imported.whole && imported.notes.is_empty(), "{:?}", imported.notes);
        }
    }
    assert!(documents > 20, "{documents}");
}

#[test]
fn each_id_is_unique() {
    let text = write(&Cib::read(DOCUMENT.as_bytes()).unwrap(), Dialect::Pacemaker);
    let mut ids: Vec<&str> = text.split(" id=\"").skip(1).filter_map(|part| part.split('"').next()).collect();
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), count, "{text}");
}

#[test]
fn the_result_of_haresources2cib_is_imported() {
    let Imported { cib, whole, notes } = import(LISTING);
    let expected = r#"version = "0.31.1207"

[properties]
no_quorum_policy = "stop"

[[node]]
name = "litsha21"

[[node]]
name = "litsha22"
standby = true

[[vip]]
name = "IPaddr_1"
addresses = ["192.0.2.205/24"]
interface = "eth0"
prefer = { litsha21 = 200 }
migration_threshold = 3
failure_timeout = "10m"

[[location]]
id = "IPaddr_1:connected"
vip = "IPaddr_1"
score_attribute = "pingd"
all = [{ attribute = "pingd", operation = "defined" }]
"#;
    assert_eq!(cib, Cib::read(expected.as_bytes()).unwrap());
    assert!(whole && notes.is_empty(), "{notes:?}");
}

#[test]
fn closing_tags_without_slash_are_refused_with_their_line() {
    let line = 1 + LISTING.lines().position(|line| line == "</attributes>").unwrap();
    let expected = format!("line {line}: <attributes> in <attributes>: a closing tag without its slash?");
    assert_eq!(refusal(&LISTING.replace("</", "<")), expected);
}

#[test]
fn addresses_become_vips() {
    // (name, agent, parameters, address)
    let table: &[(&str, &str, Pairs<'_>, &str)] = &[
        (
            "length",
            "IPaddr",
            &[("ip", "192.0.2.1"), ("cidr_netmask", "24"), ("nic", "eth0:1")],
            "192.0.2.1/24",
        ),
        ("mask", "IPaddr", &[("ip", "192.0.2.1"), ("netmask", "255.255.255.0")], "192.0.2.1/24"),
        ("prefix", "IPaddr2", &[("ip", "192.0.2.1/25"), ("colour", "blue")], "192.0.2.1/25"),
        ("none", "IPaddr2", &[("ip", "192.0.2.1")], "192.0.2.1/32"),
        ("IPv6", "IPv6addr", &[("ipv6addr", "2001:db8::1/64")], "2001:db8::1/64"),
        ("IPv6 of Pacemaker", "IPaddr2", &[("ip", "2001:db8::1"), ("cidr_netmask", "64")], "2001:db8::1/64"),
    ];
    for (name, agent, parameters, address) in table {
        let cib = import(&cib("", &primitive("web", agent, parameters), "")).cib;
        let vip = &cib.declaration.vips[0];
        assert_eq!(
            (&*vip.name, &*vip.interface, &vip.addresses[..]),
            ("web", "eth0", &[(*address).to_owned()][..]),
            "{name}"
        );
    }
}

#[test]
fn the_stickiness_of_a_group_counts_as_often_as_in_heartbeat() {
    let group = |stickiness: &[(&str, &str)]| {
        let members =
            [address("x", "192.0.2.1"), address("y", "192.0.2.2"), primitive("z", "apache", &[])].concat();
        format!(
            "<group id=\"web\"><meta_attributes id=\"m\">{}</meta_attributes>{members}</group>",
            values(stickiness)
        )
    };
    let default = |value| values(&[("default-resource-stickiness", value)]);
    let own = cib(&default("9"), &group(&[("resource_stickiness", "5")]), "");
    let pacemaker = own.replacen("<cib", "<cib validate-with=\"pacemaker-1.0\"", 1);
    // (text, stickiness)
    let table = [
        (own, 45),
        (pacemaker, 15),
        (cib(&default("777"), &group(&[]), ""), 6993),
        (cib(&default("INFINITY"), &group(&[]), ""), 1_000_000),
        (cib(&default("-INFINITY"), &group(&[]), ""), -1_000_000),
    ];
    for (text, stickiness) in table {
        let Imported { cib, notes, .. } = import(&text);
        assert_eq!(cib.declaration.vips[0].stickiness, Score::new(stickiness));
        assert_eq!(cib.declaration.vips[0].addresses.len(), 2);
        assert_eq!(notes, ["resource z is ignored: lvsd moves only addresses"]);
    }
}

#[test]
fn constraints_keep_their_meaning() {
    let vips = [address("web", "192.0.2.1"), address("mail", "192.0.2.2")].concat();
    let equal = |node: &str| {
        format!("<expression id=\"{node}\" attribute=\"#uname\" operation=\"eq\" value=\"{node}\"/>")
    };
    let location =
        |id: &str, rules: &str| format!("<rsc_location id=\"{id}\" rsc=\"web\">{rules}</rsc_location>");
    let two = format!(
        "<rule id=\"r\" score=\"9\">{}</rule><rule id=\"s\" score=\"8\">{}</rule>",
        equal("a"),
        equal("b")
    );
    let node = |id: &str, score: &str, key: &str, names: &[&str]| {
        let expressions = names
            .iter()
            .map(|name| format!("{{ attribute = \"#uname\", operation = \"eq\", value = \"{name}\" }}"));
        let expressions = expressions.collect::<Vec<_>>().join(", ");
        format!("[[location]]\nid = \"{id}\"\nvip = \"web\"\nscore = {score}\n{key} = [{expressions}]\n")
    };
    let order = |first, then| format!("[[order]]\nid = \"o\"\nfirst = \"{first}\"\nthen = \"{then}\"\n");
    // (constraint, its meaning)
    let table = [
        ("<rsc_order id=\"o\" from=\"web\" to=\"mail\"/>".to_owned(), order("mail", "web")),
        ("<rsc_order id=\"o\" from=\"web\" type=\"before\" to=\"mail\"/>".to_owned(), order("web", "mail")),
        (
            "<rsc_order id=\"o\" first=\"web\" then=\"mail\" kind=\"Mandatory\"/>".to_owned(),
            order("web", "mail"),
        ),
        (
            "<rsc_colocation id=\"c\" from=\"web\" to=\"mail\" score=\"-INFINITY\"/>".to_owned(),
            "[[colocation]]\nid = \"c\"\nvip = \"web\"\nwith = \"mail\"\nscore = \"never\"\n".to_owned(),
        ),
        (
            "<rsc_colocation id=\"c\" rsc=\"web\" with-rsc=\"mail\" score=\"-7\"/>".to_owned(),
            "[[colocation]]\nid = \"c\"\nvip = \"web\"\nwith = \"mail\"\nscore = -7\n".to_owned(),
        ),
        (
            "<rsc_location id=\"l\" rsc=\"web\" node=\"a\" score=\"-INFINITY\"/>".to_owned(),
            node("l", "\"never\"", "all", &["a"]),
        ),
        (
            location(
                "l",
                &format!("<rule id=\"r\" score=\"9\" boolean-op=\"or\">{}{}</rule>", equal("a"), equal("b")),
            ),
            node("l", "9", "any", &["a", "b"]),
        ),
        (location("l", &two), node("r", "9", "all", &["a"]) + &node("s", "8", "all", &["b"])),
        (
            location("cli-prefer-web", &format!("<rule id=\"r\" score=\"INFINITY\">{}</rule>", equal("b"))),
            "[[move]]\nvip = \"web\"\nnode = \"b\"\n".to_owned(),
        ),
    ];
    let plain = import(&cib("", &vips, "")).cib;
    for (constraint, meaning) in table {
        let expected = Cib::read(format!("{plain}\n{meaning}").as_bytes()).unwrap();
        assert_eq!(import(&cib("", &vips, &constraint)).cib, expected, "{constraint}");
    }
    let preferred = import(&cib("", &vips, &location("rsc_location_web", &two))).cib;
    let expected = BTreeMap::from([("a".to_owned(), Score::new(9)), ("b".to_owned(), Score::new(8))]);
    assert_eq!(preferred.declaration.vips[0].prefer, expected);
}

#[test]
fn constraints_about_ignored_resources_are_ignored() {
    let resources =
        format!("{}<clone id=\"c\">{}</clone>", address("web", "192.0.2.1"), primitive("p", "pingd", &[]));
    let Imported { cib, notes, .. } =
        import(&cib("", &resources, "<rsc_order id=\"o\" from=\"web\" to=\"c\"/>"));
    assert_eq!((cib.declaration.vips.len(), cib.constraints.len()), (1, 0));
    assert_eq!(
        notes,
        ["resource p is ignored: lvsd moves only addresses", "a rsc_order is ignored with resource c"]
    );
}

#[test]
fn a_part_of_a_document_is_imported() {
    let Imported { cib, whole, .. } =
        import("<constraints><rsc_order id=\"o\" from=\"nfs\" to=\"disk\"/></constraints>");
    assert_eq!((cib.constraints.len(), whole), (1, false));
}

#[test]
fn other_input_is_refused_with_its_line() {
    let resource = |text: &str| cib("", text, "");
    let constraint = |text: &str| cib("", &address("web", "192.0.2.1"), text);
    let property = |name, value| cib(&values(&[(name, value)]), "", "");
    let rule = |inside: &str| {
        constraint(&format!(
            "<rsc_location id=\"l\" rsc=\"web\"><rule id=\"r\" score=\"1\">{inside}</rule></rsc_location>"
        ))
    };
    let meta =
        |name, value| {
            let values = values(&[(name, value)]);
            resource(&address("web", "192.0.2.1").replace(
                "<instance",
                &format!("<meta_attributes id=\"m\">{values}</meta_attributes><instance"),
            ))
        };
    // (text, the message)
    let table = [
        (String::new(), "line 1: the document does not have a root node"),
        ("\n<html/>".to_owned(), "line 2: <html> is not part of a cib.xml"),
        ("<!DOCTYPE cib [<!ENTITY a \"b\">]>\n<cib/>".to_owned(), "line 1: XML with DTD detected"),
        (resource("&who;"), "line 4: unknown entity reference 'who' at 4:12"),
        (resource("web"), "line 4: text is not supported in <resources>"),
        (resource("<thing/>"), "line 4: <thing> is not supported in <resources>"),
        (rule("<date_expression id=\"d\"/>"), "line 5: <date_expression> is not supported in <rule>"),
        (format!("\n<cib {}/>", "a".repeat(5000)), "line 2: a tag or text has more than 4096 bytes"),
        (property("no-quorum-policy", "suicide"), "line 2: no_quorum_policy=\"suicide\" is not supported"),
        (property("symmetric-cluster", "false"), "line 2: symmetric_cluster=\"false\" is not supported"),
        (meta("is_managed", "false"), "line 4: is_managed=\"false\" is not supported"),
        (meta("target_role", "stopped"), "line 4: target_role=\"stopped\" is not supported"),
        (resource(&address("the web", "192.0.2.1")), "line 4: id=\"the web\" is not supported"),
        (resource(&address("web", "192.0.2.256")), "line 4: ip=\"192.0.2.256\" is not supported"),
        (resource(&primitive("web", "IPaddr", &[])), "line 4: <primitive> has no ip"),
        (
            constraint("<rsc_order id=\"o\" from=\"a\" to=\"b\" score=\"0\"/>"),
            "line 5: score=\"0\" is not supported",
        ),
        (
            constraint("<rsc_colocation id=\"c\" from=\"a\" to=\"b\" score=\"1\" to_role=\"x\"/>"),
            "line 5: to_role is not supported in <rsc_colocation>",
        ),
        (
            constraint(&"<rsc_order id=\"o\" from=\"a\" to=\"b\"/>\n".repeat(2)),
            "line 6: there are two constraints with the id o",
        ),
    ];
    for (text, message) in table {
        assert_eq!(refusal(&text), message, "{text}");
    }
    assert!(
        read(&vec![b' '; failover::cib::MAX_FILE_BYTES + 1]).is_err() && read(b"<cib a=\"\xff\"/>").is_err()
    );
    let twice = refusal(&resource(&address("web", "192.0.2.1").repeat(2)));
    assert!(twice.contains("web"), "{twice}");
}
