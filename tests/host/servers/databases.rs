//! MariaDB, PostgreSQL and Redis.

use super::{LOGIN, PASSWORD, Site, TLS, WRONG_LOGIN, free_ports};

/// Asserts that only a monitor for this role passes.
async fn expect_role(site: &Site, port: u16, login: &str, role: &str) {
    site.expect(port, login, "L7OK").await;
    for wanted in ["primary", "replica"] {
        let result = if wanted == role {
            format!("L7OK {role}")
        } else {
            format!("L7STS server is a {role}, not a {wanted}")
        };
        site.expect(port, &format!("{login}, role = '{wanted}'"), &result).await;
    }
}

/// Creates the data of a server, and `users.sql` with the monitor's account. Returns the command that starts the server.
pub(super) fn install_mariadb(site: &Site, port: u16) -> String {
    let options =
        "--no-defaults --datadir=$PWD/data --tmpdir=$PWD --skip-name-resolve --innodb-log-file-size=4M";
    site.run(&format!(
        "mariadb-install-db {options} --auth-root-authentication-method=normal --skip-test-db"
    ));
    site.write("users.sql", &format!("SET NAMES utf8mb4;\nCREATE USER lvsd IDENTIFIED BY '{PASSWORD}';\n"));
    format!(
        "mariadbd {options} --bind-address=127.0.0.1 --port={port} --socket=$PWD/socket --pid-file=$PWD/pid"
    )
}

/// The command that runs statements in MariaDB as its administrator.
pub(super) fn mariadb(statements: &str) -> String {
    format!("mariadb --no-defaults -S socket -u root -Ne \"{statements}\"")
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_tells_its_role_and_counts_no_aborted_connection() {
    let (mut site, [port]) = (Site::new(), free_ports());
    let mariadbd = install_mariadb(&site, port);
    site.start(&format!(
        "{mariadbd} --init-file=$PWD/users.sql --ssl-cert=$PWD/cert.pem --ssl-key=$PWD/key.pem"
    ));
    let sql = |site: &Site, statement: &str| site.run(&mariadb(statement));
    let login = format!("type = 'mysql', {LOGIN}");
    site.until(port, &login, "L7OK").await;
    expect_role(&site, port, &login, "primary").await;
    sql(&site, "SET GLOBAL read_only = 1");
    expect_role(&site, port, &login, "replica").await;
    expect_role(&site, port, &format!("{login}, {TLS}, database = 'information_schema'"), "replica").await;
    for _ in 0..1000 {
        site.expect(port, &login, "L7OK").await;
    }
    let aborted = "SHOW GLOBAL STATUS LIKE 'Aborted%'";
    let none = "Aborted_clients\t0\nAborted_connects\t0\nAborted_connects_preauth\t0\n";
    assert_eq!(sql(&site, aborted), none);

    site.expect(port, &format!("type = 'mysql', {WRONG_LOGIN}"), "L7STS ERROR 1045").await;
    site.expect(port, &format!("{login}, database = 'mysql'"), "L7STS ERROR 1044").await;
    let unnamed = format!("{login}, tls = true, ca = 'cert.pem'");
    site.expect(port, &format!("{unnamed}, verify_name = false"), "L7OK").await;
    site.expect(port, &unnamed, "L6RSP certificate is for").await;
    site.expect(port, &format!("{unnamed}, database = 'shop'"), "L6RSP certificate is for").await;
    // Both logins were finished, and an untrusted server has not learnt the account.
    site.until_prints("grep -c 'Access denied for user .lvsd-needs-tls' log", "2");
    assert_ne!(sql(&site, aborted), none);
    site.stop();
    site.expect(port, &login, "L4CON").await;

    site.start(&format!("{mariadbd} --skip-ssl"));
    site.until(port, &login, "L7OK").await;
    let unfinished = "SHOW GLOBAL STATUS LIKE 'Aborted_connects_preauth'";
    let before = sql(&site, unfinished);
    for _ in 0..10 {
        site.expect(port, &format!("{login}, {TLS}"), "L6RSP server does not offer TLS").await;
    }
    assert_eq!(sql(&site, unfinished), before);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgresql_accepts_each_login_and_tells_of_a_promotion() {
    let (mut site, [port, standby]) = (Site::new(), free_ports());
    site.run("initdb --no-sync -U postgres -E UTF8 --wal-segsize=1 primary");
    let methods = [("postgres", "trust"), ("lvsd", "scram-sha-256"), ("old", "md5"), ("clear", "password")];
    let rules = methods.map(|(user, method)| format!("host all,replication {user} 127.0.0.1/32 {method}\n"));
    site.write("primary/pg_hba.conf", &rules.concat());
    let postgres =
        "postgres -F -h 127.0.0.1 -k $PWD --ssl-cert-file=$PWD/cert.pem --ssl-key-file=$PWD/key.pem";
    site.start(&format!("{postgres} -D primary -p {port} --ssl=on"));
    let keys = |keys: &str| format!("type = 'postgresql', {keys}");
    site.until(port, &keys("user = 'postgres'"), "L7OK").await;
    let client = format!("-h 127.0.0.1 -p {port} -U postgres");
    site.run(&format!(
        "psql {client} -c \"CREATE USER lvsd PASSWORD '{PASSWORD}'; CREATE USER clear PASSWORD '{PASSWORD}'; \
         SET password_encryption = md5; CREATE USER old PASSWORD '{PASSWORD}'\""
    ));
    let log = site.log();
    expect_role(&site, port, &keys(LOGIN), "primary").await;
    expect_role(&site, port, &keys(&format!("{LOGIN}, {TLS}")), "primary").await;
    assert_eq!(site.log(), log);
    let cases = [
        ("user = 'old', password_file = 'right'", "L7OK"),
        (&format!("user = 'clear', password_file = 'right', {TLS}"), "L7OK"),
        ("user = 'clear', password_file = 'right'", "L7STS server asks for the password in clear text"),
        ("user = 'lvsd'", "L7STS server asks for a password"),
        ("user = 'other'", "L7STS no pg_hba.conf entry"),
        (WRONG_LOGIN, "L7STS password authentication failed"),
        (&format!("{LOGIN}, database = 'shop'"), "L7STS database \"shop\" does not exist"),
        (&format!("{LOGIN}, tls = true, ca = 'cert.pem'"), "L6RSP certificate is for"),
    ];
    for (login, result) in cases {
        site.expect(port, &keys(login), result).await;
    }

    site.run(&format!("pg_basebackup {client} --no-sync --checkpoint=fast -R -D standby"));
    site.start(&format!("{postgres} -D standby -p {standby}"));
    site.until(standby, &keys(LOGIN), "L7OK").await;
    expect_role(&site, standby, &keys(LOGIN), "replica").await;
    site.expect(standby, &keys(&format!("{LOGIN}, {TLS}")), "L6RSP server does not offer TLS").await;
    site.run("pg_ctl promote -D standby");
    expect_role(&site, standby, &keys(LOGIN), "primary").await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_tells_its_role() {
    let (mut site, [port, tls_port, replica]) = (Site::new(), free_ports());
    site.write("redis.conf", &format!("bind 127.0.0.1\nsave ''\nuser lvsd on '>{PASSWORD}' +ping +info\n"));
    site.start(&format!(
        "redis-server redis.conf --port {port} --requirepass '{PASSWORD}' --tls-port {tls_port} --tls-cert-file cert.pem \
         --tls-key-file key.pem --tls-auth-clients no"
    ));
    let login = format!("type = 'redis', {LOGIN}");
    site.until(port, &login, "L7OK PONG").await;
    expect_role(&site, port, "type = 'redis', password_file = 'right'", "primary").await;
    expect_role(&site, tls_port, &format!("{login}, {TLS}"), "primary").await;
    site.expect(port, "type = 'redis'", "L7STS NOAUTH").await;
    site.expect(port, &format!("type = 'redis', {WRONG_LOGIN}"), "L7STS WRONGPASS").await;

    // Without the password of the primary, the replica has only the data in the file.
    site.run(&format!("redis-cli -p {port} -a '{PASSWORD}' set key value"));
    site.run(&format!("redis-cli -p {port} -a '{PASSWORD}' save"));
    site.start(&format!("redis-server redis.conf --port {replica} --replicaof 127.0.0.1 {port}"));
    site.until(replica, "type = 'redis'", "L7OK").await;
    expect_role(&site, replica, &login, "replica").await;
    site.run(&format!("redis-cli -p {replica} config set replica-serve-stale-data no"));
    site.expect(replica, &login, "L7STS MASTERDOWN").await;
    site.run(&format!("redis-cli -p {replica} replicaof no one"));
    expect_role(&site, replica, &login, "primary").await;
}
