//! A standalone director with a routed VIP.

use super::*;
use crate::status::RouteState;

pub(super) const FILE: &str = r#"
[[vip]]
name = "anycast"
addresses = ["203.0.113.1/32"]
routed = true
[[service]]
name = "web"
vip = "anycast"
port = 80
forward = "dr"
monitor = "none"
realservers = ["10.0.0.1"]
"#;

/// The state, its reason, and the problems.
async fn status(director: &mut Director) -> (RouteState, String, Vec<String>) {
    let status = new_status(director).await;
    let vip = &status.routed_vips[0];
    let problems = status.problems.iter().map(|problem| format!("{}: {}", problem.object, problem.what));
    (vip.state, vip.reason.clone(), problems.collect())
}

#[tokio::test]
async fn the_status_shows_whether_a_vip_is_advertised() {
    let machine = Machine::new();
    let mut director = machine.start_with(FILE).await.unwrap();
    let advertised = (RouteState::Advertised, "can serve 1 of 1 services".to_owned(), Vec::new());
    assert_eq!(status(&mut director).await, advertised);
    director.set_standby(true).unwrap();
    assert_eq!(
        status(&mut director).await,
        (RouteState::Withdrawing, "is in standby".to_owned(), Vec::new())
    );
    director.set_standby(false).unwrap();
    assert_eq!(status(&mut director).await, advertised);

    director.set("web", "10.0.0.1", Action::Disable).await.unwrap();
    director.update_routes();
    let (state, reason, problems) = status(&mut director).await;
    assert_eq!(
        (state, &*reason),
        (
            RouteState::Advertised,
            "no director that advertises it can serve it, so clients are refused at once"
        )
    );
    let expected = "vip anycast: no director that advertises the VIP has a working realserver for it";
    assert!(problems.iter().any(|problem| problem.starts_with(expected)), "{problems:?}");
}
