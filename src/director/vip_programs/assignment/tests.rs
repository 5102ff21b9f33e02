use super::*;
use crate::config::Config;

fn vip(verify: &str) -> Vip {
    let text = format!(
        "[cluster]\nname = 'c'\nnodes = [{{ name = 'a', links = ['192.0.2.1'] }}, {{ name = 'b', links = ['192.0.2.2'] }}]\n\
         [[vip]]\nname = 'web'\naddresses = ['192.0.2.80/24']\ninterface = 'eth0'\n\
         on_acquire = {{ run = '/bin/true', retry = true }}\n{verify}"
    );
    Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap().vips.remove(0)
}

/// Waits for the next step, and returns it with the seconds that have passed.
fn wait(state: &mut AssignmentState, now: &mut Instant) -> (Step, u64) {
    let due = state.next_timeout().unwrap();
    let seconds = (due - *now).as_secs();
    *now = due;
    (state.take_due(due).unwrap(), seconds)
}

#[test]
fn failures_back_off_and_lower_the_rank_for_a_while() {
    let vip = vip("");
    let mut now = Instant::now();
    let mut state = AssignmentState::default();
    state.end();
    state.begin(&vip, now);
    for (count, pause) in [0, 1, 2, 4, 8, 16, 32, 60, 60].into_iter().enumerate() {
        let expected = if count < 3 { Assignment::Pending } else { Assignment::Failed };
        assert_eq!(state.report(&vip, now), expected);
        assert_eq!(wait(&mut state, &mut now), (Step::Request, pause));
        state.on_requested(&vip, false, now);
    }

    state.end();
    assert_eq!(state.next_timeout(), None);
    assert_eq!(state.report(&vip, now), Assignment::Failed);
    assert_eq!(state.report(&vip, now + vip.failure_timeout), Assignment::Pending);
    state.clean_up(now);
    assert_eq!(state.report(&vip, now), Assignment::Pending);
}

#[test]
fn only_a_verification_with_an_answer_changes_anything() {
    let vip = vip("verify = { run = '/bin/true', interval = '5s' }");
    let mut now = Instant::now();
    let mut state = AssignmentState::default();
    state.begin(&vip, now);
    for verdict in [Verdict::Here, Verdict::NoAnswer, Verdict::NoAnswer, Verdict::NoAnswer] {
        assert_eq!(wait(&mut state, &mut now).0, Step::Verify);
        state.on_verified(&vip, verdict, now);
        assert_eq!(state.report(&vip, now), Assignment::Holds);
    }

    // The requests succeed, but have no effect.
    for expected in [Assignment::Pending, Assignment::Pending, Assignment::Failed] {
        assert_eq!(wait(&mut state, &mut now), (Step::Verify, 5));
        state.on_verified(&vip, Verdict::Elsewhere, now);
        assert_eq!(state.report(&vip, now), expected);
        assert_eq!(wait(&mut state, &mut now).0, Step::Request);
        state.on_requested(&vip, true, now);
    }
}

#[test]
fn a_restart_during_an_outage_of_the_provider_moves_no_vip() {
    let vip = vip("");
    let mut now = Instant::now();
    let mut state = AssignmentState::default();
    state.begin(&vip, now);
    for _ in 0..5 {
        assert_eq!(wait(&mut state, &mut now).0, Step::Request);
        state.on_requested(&vip, false, now);
        assert_eq!(state.report(&vip, now), Assignment::Pending);
    }
}

#[test]
fn slow_failures_add_up_until_a_request_succeeds() {
    let vip = vip("verify = { run = '/bin/true' }");
    let mut now = Instant::now();
    let mut state = AssignmentState::default();
    state.end();
    state.begin(&vip, now);
    for _ in 0..3 {
        now += vip.failure_timeout * 2;
        state.on_requested(&vip, false, now);
    }
    assert_eq!(state.report(&vip, now), Assignment::Failed);
    state.on_requested(&vip, true, now);
    state.end();
    assert_eq!(state.report(&vip, now), Assignment::Pending);
}
