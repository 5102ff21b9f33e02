//! Documents that can replace the committed one, and those that cannot.

use formats::xml::XML;
use formats::xml::{self, Dialect};

use super::*;
use crate::cib::sample::{TEXT, cluster_state};

fn draft(edit: impl Fn(String) -> String) -> Result<Replacement, ReplaceError> {
    cluster_state(TEXT, |_| {}).check_replacement(edit(TEXT.to_owned()).as_bytes(), Source::Toml, XML, None)
}

fn version(text: &str) -> Version {
    text.parse().unwrap()
}

#[test]
fn a_draft_lists_changes_moves_and_outages() {
    let unchanged = draft(|text| text).unwrap();
    assert_eq!((unchanged.changes.len(), unchanged.moves), (0, vec!["no VIP would move".to_owned()]));
    assert_eq!((unchanged.base, unchanged.cib.version), (version("0.5.0"), version("0.5.0")));

    let standby = draft(|text| text.replace("name = \"a\"\n", "name = \"a\"\nstandby = true\n")).unwrap();
    assert_eq!(standby.changes, ["~ node a: standby = false -> true"]);
    assert_eq!(standby.cib.version, version("0.6.0"));
    assert_eq!(
        standby.moves,
        [
            "this would move web from a to b, because no other node can own it (a: is in standby; c: is a witness)",
        ]
    );
    assert_eq!(standby.outage, [""; 0]);

    let without_owner =
        draft(|text| text + "\n[[location]]\nid = \"x\"\nvip = \"web\"\nscore = \"never\"\nall = []\n")
            .unwrap();
    assert_eq!(
        without_owner.outage,
        [
            "this would remove web from a and leave it without an owner, because no node can own it (a: location x; b: location x; \
          c: is a witness, location x)"
        ]
    );
    assert!(
        without_owner.notes.iter().any(|it| it.starts_with("warning[nowhere]")),
        "{:?}",
        without_owner.notes
    );
}

#[test]
fn a_replacement_keeps_what_a_later_release_has_added() {
    let added = "extensions = { window = [{ vip = \"web\" }] }\n";
    let text = TEXT.replacen('\n', &format!("\n{added}"), 1);
    let state = cluster_state(&text, |_| {});
    let xml = xml::write(state.committed(), Dialect::Pacemaker);
    for (draft, source) in [(&text, Source::Toml), (&TEXT.to_owned(), Source::Toml), (&xml, Source::Xml)] {
        let replacement = state.check_replacement(draft.as_bytes(), source, XML, None).unwrap();
        assert!(replacement.cib.to_string().contains(added), "{draft}");
        assert!(replacement.is_idle(), "{:?}", replacement.changes);
    }
}

#[test]
fn a_document_based_on_an_earlier_version_is_refused() {
    let at = |says: &str| {
        let changed = |text: String| {
            text.replace("0.5.0", says).replacen("name = \"b\"\n", "name = \"b\"\nstandby = true\n", 1)
        };
        draft(changed).map(|draft| draft.cib.version)
    };
    assert_eq!(at("0.5.0"), Ok(version("0.6.0")));
    assert_eq!(at("1.0.0"), Ok(version("1.0.0")));
    let earlier = ReplaceError::Earlier { is: version("0.5.0"), says: version("0.4.9") };
    assert_eq!(at("0.4.9"), Err(earlier));
    let expecting = |wanted| {
        cluster_state(TEXT, |_| {}).check_replacement(
            TEXT.as_bytes(),
            Source::Toml,
            XML,
            Some(version(wanted)),
        )
    };
    assert!(expecting("0.5.0").is_ok());
    assert_eq!(
        expecting("0.4.0").unwrap_err().to_string(),
        "the cluster document has changed, and has version 0.5.0, not 0.4.0; query it again"
    );
}

#[test]
fn changes_to_declared_settings_and_errors_are_refused() {
    // (old text, new text, refusal)
    let table = [
        (
            "192.0.2.5/24",
            "192.0.2.9/24",
            "this is declared in lvsd.toml: change the file on every director and reload it\n\
             ~ vip web: addresses = [\"192.0.2.5/24\"] -> [\"192.0.2.9/24\"]",
        ),
        ("prefer = { a = 200 }\n", "", "~ vip web: prefer = { a = 200 } -> nothing"),
        ("\"stop\"", "\"freeze\"", "~ properties: no_quorum_policy = \"stop\" -> \"freeze\""),
        ("name = \"c\"\nrole = \"witness\"", "name = \"c\"", "~ node c: role = \"witness\" -> \"director\""),
        (
            "[[vip]]\nname = \"web\"",
            "[[move]]\nvip = \"web\"\nnode = \"x\"\n\n[[vip]]\nname = \"web\"",
            "error[unknown-node] move of web: there is no node called \"x\"",
        ),
        ("version", "vresion", "vresion"),
    ];
    for (from, to, expected) in table {
        let error = draft(|text| text.replacen(from, to, 1)).unwrap_err().to_string();
        assert!(error.contains(expected), "{from}: {error}");
    }
}

#[test]
fn imported_xml_is_matched_to_the_declared_vips() {
    let state = cluster_state(TEXT, |_| {});
    let drafted = |text: &str| state.check_replacement(text.as_bytes(), Source::Xml, XML, None);
    for dialect in [Dialect::Heartbeat, Dialect::Pacemaker] {
        let own = xml::write(state.committed(), dialect);
        let draft = drafted(&own).unwrap();
        assert!(draft.is_idle(), "{own}");
        assert_eq!(draft.cib, *state.committed());
    }

    let address = |id: &str, ip: &str| {
        format!(
            "<primitive id=\"{id}\" class=\"ocf\" provider=\"heartbeat\" type=\"IPaddr\"><instance_attributes \
             id=\"{id}-i\"><attributes><nvpair id=\"{id}-ip\" name=\"ip\" value=\"{ip}\"/><nvpair id=\"{id}-m\" name=\"cidr_netmask\" value=\"24\"/></attributes>\
             </instance_attributes></primitive>"
        )
    };
    let node = |name: &str| format!("<node id=\"{name}\" uname=\"{name}\" type=\"normal\"/>");
    let whole = |resources: &str, nodes: &str| {
        format!(
            "<cib admin_epoch=\"1\" epoch=\"1\" num_updates=\"0\"><configuration><crm_config/><nodes>{nodes}</nodes>\
             <resources>{resources}</resources><constraints><rsc_location id=\"l\" rsc=\"IPaddr_1\"><rule id=\"r\" \
             score=\"500\"><expression id=\"e\" attribute=\"#uname\" operation=\"eq\" value=\"b\"/></rule>\
             </rsc_location></constraints></configuration><status/></cib>"
        )
    };
    let nodes = ["c", "b", "a"].map(node).concat();
    // Without stickiness in the XML, the declared one would change.
    let changed = drafted(&whole(&(address("IPaddr_1", "192.0.2.5") + &address("x", "192.0.2.6")), &nodes));
    let error = changed.unwrap_err().to_string();
    assert!(error.ends_with("~ vip mail: stickiness = 100 -> 0"), "{error}");

    let without_stickiness = TEXT.replace("stickiness = 100\n", "");
    let without_stickiness = cluster_state(&without_stickiness, |_| {});
    let text = whole(&(address("IPaddr_1", "192.0.2.5") + &address("x", "192.0.2.6")), &nodes);
    let draft = without_stickiness.check_replacement(text.as_bytes(), Source::Xml, XML, None).unwrap();
    assert_eq!(draft.cib.declaration, without_stickiness.committed().declaration);
    assert_eq!(draft.cib.version, version("1.1.0"));
    assert!(
        draft.notes.contains(&"IPaddr_1 is imported as vip web, which has the same addresses".to_owned()),
        "{:?}",
        draft.notes
    );
    assert!(draft.moves[0].starts_with("this would move web from a to b, because"), "{:?}", draft.moves);

    let missing = without_stickiness.check_replacement(
        whole(&address("x", "192.0.2.6"), &nodes).as_bytes(),
        Source::Xml,
        XML,
        None,
    );
    let error = missing.unwrap_err().to_string();
    assert!(error.contains("- vip web: addresses = 192.0.2.5/24"), "{error}");
    let part = without_stickiness.check_replacement(node("a").as_bytes(), Source::Xml, XML, None);
    assert_eq!(part, Err(ReplaceError::Part));
}

#[test]
fn a_replacement_keeps_the_voters() {
    let voters = Some(failover::cib::Voters::new([(failover::MemberId::FIRST, "a".to_owned())].into()));
    let committed = Cib { voters, ..Cib::read(TEXT.as_bytes()).unwrap() };
    let state = cluster_state(&committed.to_string(), |_| {});
    for (text, source) in [(TEXT.to_owned(), Source::Toml), ((XML.write_pacemaker)(&committed), Source::Xml)]
    {
        assert_eq!(
            state.check_replacement(text.as_bytes(), source, XML, None).unwrap().cib.voters,
            committed.voters
        );
    }
}
