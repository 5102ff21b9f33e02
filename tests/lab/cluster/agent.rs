//! A realserver chooses its weight and its state.

use harness::runtime;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIP, VIPS, config};
use harness::wait::until;
use lvsd::status::RealserverState;
use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

const WITH_AGENT: &str = "{ address = '192.168.71.220', weight = 10, monitor = ['tcp', { type = 'agent', port = 9999, interval = '1s' }] }";

#[test]
fn all_directors_follow_an_agent_until_it_dies() {
    let mut cluster = ThreeDirectors::new();
    let answer = watch::Sender::new("up\n");
    let listener = cluster.realservers[0].enter(|| std::net::TcpListener::bind("0.0.0.0:9999")).unwrap();
    listener.set_nonblocking(true).unwrap();
    let current = answer.subscribe();
    let agent = runtime().spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = *current.borrow();
            drop(stream.write_all(answer.as_bytes()).await);
        }
    });
    cluster.start_with(&config(CLUSTER, VIPS).replace("\"192.168.71.220\"", WITH_AGENT));
    cluster.until_settled();
    let until_all = |cluster: &ThreeDirectors, state, weight, reason: &str| {
        until(reason, || {
            let mut seen = (0..3).map(|index| cluster.status(index).services.remove(0).realservers.remove(0));
            seen.all(|it| (it.state, it.effective_weight) == (state, weight) && it.reason.ends_with(reason))
        });
    };
    let serves = |cluster: &ThreeDirectors| {
        cluster.client.requests(&format!("{VIP}:80"), 6).contains(&"rs1".to_owned())
    };

    until("the realserver serves", || serves(&cluster));
    let mut connections = (0..20).map(|_| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    let mut open = connections.find(|connection| connection.realserver == "rs1").unwrap();

    for (line, state, weight, reason) in [
        ("weight:0%\n", RealserverState::Up, 0, "it says 0%"),
        ("50%\n", RealserverState::Up, 5, "it says 50%"),
        ("drain\n", RealserverState::Draining, 0, "it says 50% drain"),
        ("maint\n", RealserverState::Disabled, 0, "it says 50% maint"),
        ("ready\n", RealserverState::Up, 5, "it says 50%"),
    ] {
        answer.send_replace(line);
        until_all(&cluster, state, weight, reason);
        assert_eq!(serves(&cluster), weight > 0, "{line}");
        assert!(open.request().is_ok(), "{line:?} has ended an open connection");
    }
    answer.send_replace("up\n");
    cluster.stop(2, Signal::SIGTERM);
    cluster.start_again(2);
    assert_eq!(
        cluster.status(2).services[0].realservers[0].effective_weight,
        5,
        "a restart keeps the advice"
    );
    agent.abort();
    until_all(&cluster, RealserverState::Up, 10, "its agent does not answer");
    assert!(serves(&cluster));
}
