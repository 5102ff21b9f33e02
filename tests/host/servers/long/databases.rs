//! Database servers that accept a login, but refuse or delay their clients.

use crate::servers::databases::{install_mariadb, mariadb};
use crate::servers::{LOGIN, PASSWORD, Site, WRONG_LOGIN, free_ports};

#[tokio::test]
#[ignore = "needs Galera"]
async fn a_galera_node_fails_while_it_refuses_queries() {
    let mut site = Site::new();
    let [port, group_port, arbitrator_port] = free_ports();
    let mariadbd = install_mariadb(&site, port);
    site.start(&format!(
        "{mariadbd} --binlog-format=row --wsrep-on --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
         --wsrep-cluster-name=test --wsrep-cluster-address=gcomm:// --wsrep-node-address=127.0.0.1:{group_port} \
         --wsrep-provider-options='gcache.size=4M;gmcast.listen_addr=tcp://127.0.0.1:{group_port}'"
    ));
    let read = mariadb("SELECT 6 * 7 FROM mysql.global_priv");
    site.until_prints(&mariadb("SHOW STATUS LIKE 'wsrep_ready'"), "\tON");
    site.run(&mariadb("source users.sql"));
    let readers = format!("type = 'mysql', {LOGIN}");
    let writers = format!("{readers}, role = 'primary'");
    site.expect(port, &writers, "L7OK primary").await;

    site.run(&mariadb("SET GLOBAL wsrep_reject_queries = ALL"));
    site.until_prints(&read, "ERROR 1047");
    site.expect(port, &readers, "L7STS Galera node refuses queries: wsrep_reject_queries").await;
    site.run(&mariadb("SET GLOBAL wsrep_reject_queries = NONE"));

    // A donor has the same state.
    let synced = format!("{writers}, synced_only = true");
    site.expect(port, &synced, "L7OK primary").await;
    site.run(&mariadb("SET GLOBAL wsrep_desync = ON"));
    site.until_prints(&mariadb("SHOW STATUS LIKE 'wsrep_local_state_comment'"), "Donor/Desynced");
    site.expect(port, &synced, "L7STS Galera node is not synced").await;
    site.expect(port, &writers, "L7OK primary").await;
    site.run(&mariadb("SET GLOBAL wsrep_desync = OFF"));
    site.until(port, &synced, "L7OK primary").await;

    site.start(&format!("garbd -g test -a gcomm://127.0.0.1:{group_port} -o gmcast.listen_addr=tcp://127.0.0.1:{arbitrator_port}"));
    site.until_prints("cat log", "(garb) synced with group");
    site.until(port, &writers, "L7OK primary").await;
    let mut arbitrator = site.servers.pop().unwrap();
    arbitrator.kill().unwrap();
    arbitrator.wait().unwrap();
    site.until_prints(&read, "ERROR 1047");
    site.expect(port, &readers, "L7STS Galera node refuses queries: wsrep_ready").await;

    site.run(&mariadb("SET GLOBAL wsrep_dirty_reads = ON"));
    site.until_prints(&read, "42\n");
    site.expect(port, &readers, "L7OK").await;
    site.expect(port, &writers, "L7STS Galera node refuses queries: wsrep_ready").await;

    site.run(&mariadb("SET GLOBAL wsrep_provider_options = 'pc.bootstrap=1'"));
    site.until(port, &writers, "L7OK primary").await;
}

/// Starts a server on which the monitor's account may use only `PING` and `INFO`.
fn start_redis(site: &mut Site, port: u16, options: &str) {
    site.write(
        "redis.conf",
        &format!(
            "bind 127.0.0.1\nsave ''\nrepl-diskless-sync-delay 0\nuser lvsd on '>{PASSWORD}' +ping +info\n"
        ),
    );
    site.start(&format!("redis-server redis.conf --port {port} {options}"));
    site.until_prints(&redis(port, "ping"), "PONG");
}

fn redis(port: u16, command: &str) -> String {
    format!("redis-cli -p {port} {command}")
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_redis_replica_needs_data_and_a_primary_can_need_replicas() {
    let mut site = Site::new();
    let [primary, replica] = free_ports();
    let login = format!("type = 'redis', {LOGIN}");
    let with_replica = format!("{login}, min_replicas = 1");
    start_redis(&mut site, primary, "--min-replicas-to-write 1");
    site.until_prints(&redis(primary, "set key value"), "NOREPLICAS");
    site.expect(primary, &format!("{login}, role = 'primary'"), "L7OK primary").await;
    site.expect(primary, &with_replica, "L7STS primary has 0 of 1 replicas").await;

    start_redis(&mut site, replica, &format!("--replicaof 127.0.0.1 {primary} --masterauth wrong"));
    site.expect(replica, &login, "L7STS replica has no data").await;
    site.run(&redis(replica, "config set masterauth ''"));
    site.until(replica, &with_replica, "L7OK replica").await;
    site.until_prints(&redis(primary, "set key value"), "OK");
    site.expect(primary, &with_replica, "L7OK primary").await;
    site.run(&redis(primary, "config set min-replicas-to-write 0"));
    site.expect(primary, &with_replica, "L7OK primary").await;

    site.run(&redis(primary, "shutdown"));
    site.until_prints(&redis(replica, "info replication"), "master_link_status:down");
    site.expect(replica, &login, "L7OK").await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_redis_node_fails_while_its_cluster_is_down() {
    let mut site = Site::new();
    let [port, bus] = free_ports();
    let login = format!("type = 'redis', {LOGIN}");
    start_redis(&mut site, port, &format!("--cluster-enabled yes --cluster-port {bus}"));
    site.run(&redis(port, "cluster addslotsrange 1 16383"));
    site.until_prints(&redis(port, "get key"), "CLUSTERDOWN");
    site.expect(port, "type = 'redis'", "L7STS CLUSTERDOWN").await;
    site.expect(port, &login, "L7OK").await;
    site.run(&redis(port, "acl setuser lvsd '+cluster|info'"));
    site.expect(port, &login, "L7OK").await;
    site.run(&redis(port, "acl setuser lvsd +exists '~lvsd'"));
    site.expect(port, &login, "L7STS CLUSTERDOWN").await;

    let writers = format!("{login}, role = 'primary'");
    site.run(&redis(port, "config set cluster-allow-reads-when-down yes"));
    assert_eq!(site.run(&redis(port, "get key")), "\n");
    site.expect(port, &login, "L7OK").await;
    site.expect(port, &writers, "L7STS CLUSTERDOWN").await;

    site.run(&redis(port, "cluster addslots 0"));
    site.until(port, &writers, "L7OK primary").await;
    site.until_prints(&redis(port, "info persistence"), "rdb_changes_since_last_save:0");
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn a_paused_pgbouncer_passes_by_its_login() {
    let mut site = Site::new();
    let [server, port] = free_ports();
    site.run("initdb --no-sync -U lvsd -A trust -E UTF8 --wal-segsize=1 data");
    site.start(&format!("postgres -F -h 127.0.0.1 -k $PWD -D data -p {server}"));
    let login = format!("type = 'postgresql', {LOGIN}");
    site.until(server, &login, "L7OK").await;
    site.write("users", &format!("\"lvsd\" \"{PASSWORD}\"\n\"admin\" \"admin\"\n"));
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={server}\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = scram-sha-256\nauth_file = users\nstats_users = lvsd\nadmin_users = admin\n"
    );
    site.write("pgbouncer.ini", &settings);
    site.start("pgbouncer pgbouncer.ini");
    site.until(port, &login, "L7OK primary").await;

    let psql = format!("psql postgresql://admin:admin@127.0.0.1:{port}/pgbouncer -c");
    site.run(&format!("{psql} PAUSE"));
    let console = format!("{login}, database = 'pgbouncer'");
    site.expect(port, &console, "L7OK login accepted").await;
    site.expect(port, &format!("{console}, role = 'primary'"), "L7STS PgBouncer's own database").await;
    site.expect(port, &format!("{login}, login_only = true"), "L7OK login accepted").await;
    site.expect(port, &format!("type = 'postgresql', {WRONG_LOGIN}, login_only = true"), "L7STS").await;
    site.expect(port, &login, "L7TOUT no answer to the query").await;
    site.run(&format!("{psql} RESUME"));
    site.expect(port, &login, "L7OK primary").await;
}
