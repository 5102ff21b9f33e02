//! The recipes of `docs/recipes/other-protocols.md`.

use super::{PASSWORD, Site, free_ports};

/// The keys of the monitor below this heading.
fn recipe(heading: &str) -> &'static str {
    let (_, section) = include_str!("../../../docs/recipes/other-protocols.md")
        .split_once(&format!("## {heading}\n"))
        .unwrap();
    section.split_once("monitor = { ").unwrap().1.split_once(" }\n```").unwrap().0
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn ldap_passes_if_the_bind_succeeds() {
    for (setting, result) in [("", "L7OK"), ("disallow bind_anon\n", "L7TOUT")] {
        let (mut site, [port]) = (Site::new(), free_ports());
        site.write("slapd.conf", setting);
        site.start(&format!("slapd -d 0 -f slapd.conf -h ldap://127.0.0.1:{port}"));
        site.until(port, recipe("LDAP"), result).await;
    }
}

#[tokio::test]
#[ignore = "needs FreeRADIUS"]
async fn radius_passes_with_the_shared_secret() {
    let (mut site, [port]) = (Site::new(), free_ports());
    let settings = format!(
        "prefix = /usr\nlibdir = /usr/lib/freeradius\nlocalstatedir = .\nlogdir = .\nrun_dir = .\nproxy_requests = no\n\
         security {{\n status_server = yes\n}}\nmodules {{\n}}\n\
         client director {{\n ipaddr = 127.0.0.1\n secret = '{PASSWORD}'\n}}\n\
         server default {{\n listen {{\n type = auth\n ipaddr = 127.0.0.1\n port = {port}\n }}\n authorize {{\n }}\n}}\n"
    );
    site.write("radiusd.conf", &settings);
    site.start("freeradius -X -d .");
    let keys = |file| recipe("RADIUS").replace("1812", &port.to_string()).replace("\"radius\"", file);
    site.until(port, &keys("'right'"), "EXEC_OK").await;
    site.expect(port, &keys("'wrong'"), "EXEC_FAIL").await;
}

#[tokio::test]
#[ignore = "needs Kamailio"]
async fn sip_passes_with_status_200() {
    for (status, result) in [(200, "L7OK"), (503, "L7STS")] {
        let (mut site, [port]) = (Site::new(), free_ports());
        let settings = format!(
            "listen=udp:127.0.0.1:{port}\nchildren=1\ndisable_tcp=yes\nauto_aliases=no\n\
             loadmodule \"sl\"\nloadmodule \"sanity\"\n\
             request_route {{ if (sanity_check()) sl_send_reply(\"{status}\", \"Status\"); }}\n"
        );
        site.write("kamailio.cfg", &settings);
        site.start("kamailio -DD -E -f $PWD/kamailio.cfg -Y $PWD");
        site.until(port, recipe("SIP"), result).await;
    }
}
