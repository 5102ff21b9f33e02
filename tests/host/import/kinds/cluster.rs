//! Addresses that move, and the files of several directors.

use super::{Import, NODES, import_files};

pub(super) fn import(format: &str, files: &[(&str, &str)]) -> Import {
    import_files(
        format,
        &files.iter().map(|(name, text)| (*name, text.as_bytes())).collect::<Vec<_>>(),
        &NODES,
    )
}

/// Five lines.
pub(super) fn instance(name: &str, interface: &str, address: &str, line: &str) -> String {
    format!(
        "vrrp_instance {name} {{\ninterface {interface}\nvirtual_ipaddress {{ {address}/24 }}\n{line}\n}}\n"
    )
}

/// A current cluster of Pacemaker with these parts, in lines 2 to 5.
fn cib(properties: &str, resources: &str, constraints: &str, others: &str) -> Import {
    let text = format!(
        "<cib validate-with=\"pacemaker-3.9\"><configuration><nodes><node id=\"1\" uname=\"lb1\"/><node id=\"2\" uname=\"lb2\"/></nodes>\n\
         <crm_config><cluster_property_set id=\"p\">{properties}</cluster_property_set></crm_config>\n<resources>{resources}</resources>\n\
         <constraints>{constraints}</constraints>\n{others}</configuration></cib>"
    );
    import("cib", &[("f", &text)])
}

fn pair(name: &str, value: &str) -> String {
    format!("<nvpair id=\"{name}\" name=\"{name}\" value=\"{value}\"/>")
}

fn address(id: &str, address: &str, interface: &str) -> String {
    let interface = if interface.is_empty() { String::new() } else { pair("nic", interface) };
    let pairs = pair("ip", address) + &pair("cidr_netmask", "24") + &interface;
    format!(
        "<primitive id=\"{id}\" class=\"ocf\" type=\"IPaddr2\"><instance_attributes id=\"i\">{pairs}</instance_attributes></primitive>"
    )
}

#[test]
fn the_files_of_several_directors_are_merged() {
    let service = |scheduler, last| {
        format!(
            "virtual_server 192.0.2.1 80 {{\nprotocol TCP\nlb_algo {scheduler}\nreal_server 10.0.0.{last} 80 {{ }}\n}}\n"
        )
    };
    let a = instance("web", "eth0", "192.0.2.1", "priority 150") + &service("rr", 1);
    let b = instance("www", "ens3", "192.0.2.1", "nopreempt")
        + &service("wrr", 2)
        + &instance("mail", "ens3", "192.0.2.2", "");
    import("keepalived", &[("a", &a), ("b", &b)])
        .has(&["prefer = { lb1 = 150, lb2 = 100 }\n\n", "192.0.2.2/24", r#"["10.0.0.1", "10.0.0.2"]"#])
        .notes(&[
            "a:1: vip web: its interface has another name",
            "a:9: realserver 10.0.0.1:80: b does not have it",
            "b:6: service tcp 192.0.2.1:80: `scheduler` is \"wrr\" for b, but \"rr\" at a:6; all directors now have \"rr\"",
            "b:9: realserver 10.0.0.2:80: b has it, but no director before",
            "b:11: vip mail: b has it",
            "info: b:1: vip web: `stickiness` is 1000 for b, but none at a:1",
        ]);
    import("keepalived", &[("a", &a), ("b", &a)]).lacks("prefer").notes(&[]);
    import("keepalived", &[("a", &a)]).notes(&["a:4: priority 150: ...import the files of all directors"]);

    let rules = |weight| format!("-A -t 192.0.2.1:80\n-a -t 192.0.2.1:80 -r 10.0.0.1:80 -w {weight}\n");
    import("ipvsadm", &[("a", &rules(2)), ("b", &rules(3))])
        .has(&["weight = 2"])
        .notes(&["b:2: realserver 10.0.0.1:80: `weight` is 3"]);
}

#[test]
fn addresses_that_belong_together_stay_together() {
    let instances = instance("out", "eth0", "192.0.2.1", "") + &instance("in", "eth1", "10.0.0.1", "");
    let members = address("out", "192.0.2.1", "eth0") + &address("in", "10.0.0.1", "eth1");
    let results = [
        (
            import(
                "keepalived",
                &[("f", &format!("vrrp_sync_group g {{ group {{ out in }} }}\n{instances}"))],
            ),
            "g",
        ),
        (import("heartbeat", &[("haresources", "lb2 192.0.2.1/24/eth0 10.0.0.1/24/eth1")]), "vip1"),
        (cib("", &format!("<group id=\"g\">{members}</group>"), "", ""), "g"),
    ];
    for (result, first) in results {
        result.has(&[&format!("interface = \"eth1\"\nwith = \"{first}\"\n")]).notes(&[]);
    }
    let result =
        cib("", &members, "<rsc_colocation id=\"c\" rsc=\"in\" with-rsc=\"out\" score=\"INFINITY\"/>", "");
    assert_eq!(result.file.matches("prefer = { lb1 = 1 }").count(), 2, "{result:?}");
    result.notes(&["[[colocation]] with id = ...score = \"always\""]);
}

#[test]
fn a_vip_stays_only_if_it_stayed_before() {
    let vrrp = |lines| import("keepalived", &[("f", &instance("web", "eth0", "192.0.2.1", lines))]);
    vrrp("state BACKUP\nnopreempt").has(&["stickiness = 1000"]).notes(&[]);
    vrrp("state MASTER\nnopreempt").lacks("stickiness").notes(&[]);
    let heartbeat = |line| {
        import(
            "heartbeat",
            &[("ha.cf", &format!("node lb1,lb2\n{line}\n")), ("haresources", "lb1 192.0.2.1/24/eth0")],
        )
    };
    heartbeat("auto_failback Off").has(&["stickiness = 1000"]).notes(&[]);
    heartbeat("auto_failback legacy").lacks("stickiness").notes(&[]);
}

#[test]
fn directors_can_differ_in_all_their_parts() {
    let [one, two] =
        [("a", "192.0.2.1"), ("b", "192.0.2.2")].map(|(name, address)| instance(name, "eth0", address, ""));
    import("keepalived", &[("a", &one), ("b", &format!("{two}global_defs {{ lvs_timeouts tcp 9 }}"))]).notes(
        &["a:1: vip a: b does not have it", "b: `tcp_timeout` of b: it differs", "b:1: vip b: b has it"],
    );
    let (separate, grouped) =
        (format!("{one}{two}"), format!("{one}{two}vrrp_sync_group g {{ group {{ a b }} }}"));
    for files in [[("a", &*separate), ("b", &*grouped)], [("a", &*grouped), ("b", &*separate)]] {
        import("keepalived", &files)
            .has(&[r#"["192.0.2.1/24", "192.0.2.2/24"]"#])
            .notes(&[":6: ...its addresses now move with"]);
    }
    import("keepalived", &[("a", &instance("a", "eth0", "192.0.2.1", "unicast_peer { 203.0.113.9 }"))])
        .notes(&["a:4: ...no node has the link 203.0.113.9"]);
}

#[test]
fn colocated_addresses_share_their_scores() {
    let addresses =
        [("a", "192.0.2.1"), ("b", "192.0.2.2"), ("c", "192.0.2.3")].map(|(id, ip)| address(id, ip, "eth0"));
    let with = |vip, with| {
        format!("<rsc_colocation id=\"{vip}\" rsc=\"{vip}\" with-rsc=\"{with}\" score=\"INFINITY\"/>")
    };
    let constraints =
        with("a", "b") + &with("b", "c") + "<rsc_location id=\"l\" rsc=\"a\" node=\"lb2\" score=\"100\"/>";
    let result = cib("", &addresses.concat(), &constraints, "");
    assert_eq!(result.file.matches("prefer = { lb2 = 100 }").count(), 3, "{result:?}");
}

#[test]
fn a_follower_that_can_be_nowhere_does_not_stop_its_leader() {
    let addresses = address("a", "192.0.2.1", "eth0") + &address("b", "192.0.2.2", "eth0");
    let constraints = "<rsc_colocation id=\"c\" rsc=\"a\" with-rsc=\"b\" score=\"INFINITY\"/>\
        <rsc_location id=\"l\" rsc=\"b\" node=\"lb1\" score=\"9\"/>";
    cib(&pair("symmetric-cluster", "false"), &addresses, constraints, "")
        .has(&["prefer = { lb1 = 9, lb2 = \"never\" }"]);
}

#[test]
fn scripts_keep_their_arguments() {
    let a = instance("a", "eth0", "192.0.2.1", "notify \"/bin/echo >/dev/null\"\ntrack_script { s }");
    import(
        "keepalived",
        &[(
            "f",
            &format!("vrrp_script s {{ script /bin/true }}\n{a}{}", instance("b", "eth0", "192.0.2.2", "")),
        )],
    )
    .has(&["/bin/echo >/dev/null 'INSTANCE' 'a' 'MASTER' '100'"])
    .notes(&["f:5: ...a shell runs this"]);
}

#[test]
fn a_resource_that_lvsd_replaces_is_not_started() {
    import("heartbeat", &[("haresources", "lb1 192.0.2.1/24/eth0 /etc/init.d/mon")])
        .lacks("on_acquire")
        .notes(&["lvsd replaces it"]);
}

#[test]
fn a_script_with_the_opposite_meaning_is_left_out() {
    let text = "vrrp_script s { script /bin/true }\n".to_owned()
        + &instance("web", "eth0", "192.0.2.1", "track_script { s weight 5 reverse }");
    import("keepalived", &[("f", &text)]).lacks("monitor").notes(&["f:5: ...`reverse`"]);
}

#[test]
fn a_script_that_looks_for_keepalived_is_left_out() {
    let text = "vrrp_script self { script \"/bin/true -f /usr/sbin/keepalived\" }\n".to_owned()
        + &instance("web", "eth0", "192.0.2.1", "track_script { self }");
    import("keepalived", &[("f", &text)]).lacks("monitor").notes(&["f:1: ...it would fail for ever"]);
}

#[test]
fn an_unknown_node_is_compared_with_ha_cf() {
    import("heartbeat", &[("ha.cf", "node lb1\nnode lb2\n"), ("haresources", "web1 192.0.2.1/24/eth0")])
        .fails(&["have only lb1, lb2", "help: "]);
}

#[test]
fn a_guessed_interface_is_noted() {
    cib("", &address("web", "198.51.100.1", ""), "", "")
        .has(&["\"eth0\""])
        .notes(&["f:3: ip 198.51.100.1: ...is a guess"]);
    import("heartbeat", &[("haresources", "lb1 198.51.100.1")])
        .has(&["198.51.100.1/32"])
        .notes(&["haresources:1: ...is a guess"]);
}

#[test]
fn a_current_cluster_of_pacemaker_is_imported_with_notes() {
    let web = address("web", "192.0.2.1", "ens3");
    let defaults = format!(
        "<rsc_defaults><meta_attributes id=\"d\">{}</meta_attributes></rsc_defaults>",
        pair("resource-stickiness", "1")
    );
    cib(&pair("dc-version", "2.1.7"), &web, "", &(defaults + "<alerts/>"))
        .has(&["stickiness = 1\n"])
        .notes(&[]);
    for name in ["op_defaults", "fencing-topology", "alerts", "tags", "acls"] {
        cib("", &web, "", &format!("<{name}><x/></{name}>"))
            .has(&["192.0.2.1/24"])
            .notes(&[&format!("f:5: <{name}> is ignored")]);
    }
    cib(
        &pair("symmetric-cluster", "false"),
        &web,
        "<rsc_location id=\"l\" rsc=\"web\" node=\"lb2\" score=\"5\"/>",
        "",
    )
    .has(&["prefer = { lb1 = \"never\", lb2 = 5 }"])
    .notes(&[]);
    let set = "<rsc_order id=\"o\"><resource_set id=\"s\"/></rsc_order>";
    cib(&(pair("no-quorum-policy", "demote") + &pair("stonith-enabled", "true")), &web, set, "").notes(&[
        "f:2: ...\"demote\" is not supported",
        "f:2: stonith-enabled",
        "f:4: rsc_order o: <resource_set> is not supported",
    ]);
}
