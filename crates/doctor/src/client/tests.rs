use super::*;

const TICK: Duration = Duration::from_millis(2);

/// Measures from 1 s to 3 s. `server` gets the milliseconds since the start and a port, and returns the flag of its answer.
fn measure(server: impl Fn(u128, u16) -> Option<Flag>) -> Losses {
    let start = Instant::now();
    let mut client = Client::new(u32::MAX, start);
    let mut ports = 0..;
    client.verify_from(start + Duration::from_secs(1));
    let step = |tick| {
        let now = start + TICK * tick;
        if client.wants_connection(now) {
            client.connect(now, ports.next().unwrap());
        }
        client.tick(now);
        for Segment { port, flag, .. } in client.take_segments() {
            let at = (now - start).as_millis();
            let (flag, sequence) = match (flag, if at < 1500 { Some(Flag::Ack) } else { server(at, port) }) {
                (Flag::Syn, Some(Flag::Ack | Flag::Fin)) => (Flag::Syn, 7),
                (Flag::Syn | Flag::KeepAlive, Some(flag)) => (flag, 8),
                _ => continue,
            };
            client.receive(now, Segment { port, flag, sequence, acknowledgment: u32::MAX, length: 0 });
        }
        let losses = client.take_losses(now)?;
        client.verify_from(start + Duration::from_secs(3));
        Some(losses)
    };
    (0..10_000).filter_map(step).nth(1).expect("the measurement ends")
}

/// The open connections, those lost of them, the lost new ones, and the gap in milliseconds.
fn figures(losses: Losses) -> (usize, usize, usize, String) {
    (losses.open, losses.open_lost, losses.new_lost, format!("{:.0}", losses.gap_seconds * 1000.0))
}

#[test]
fn a_gap_loses_no_connection_even_if_it_is_long() {
    for (end, gap) in [(1550, "52"), (6000, "4502")] {
        let losses = measure(|at, _| (at >= end).then_some(Flag::Ack));
        assert_eq!(figures(losses), (OPEN, 0, 0, gap.to_owned()));
        assert!(losses.new > 90, "{losses:?}");
    }
}

#[test]
fn a_connection_is_lost_by_a_reset_or_by_silence_which_is_no_gap() {
    for answer in [Some(Flag::Reset), None] {
        let losses = measure(|_, port| if port < 8 || port == 100 { answer } else { Some(Flag::Ack) });
        assert_eq!((losses.open, losses.open_lost, losses.new_lost), (OPEN, OPEN, 1));
        assert!(losses.gap_seconds < 2.0 * NEW_INTERVAL.as_secs_f64(), "{losses:?}");
    }
}

#[test]
fn an_outage_loses_all_connections() {
    let losses = measure(|_, _| None);
    assert!(losses.open_lost == OPEN && losses.new_lost > 70, "{losses:?}");
    assert!(losses.gap_seconds >= OUTAGE.as_secs_f64());
}

#[test]
fn a_connection_that_the_server_closes_proves_nothing() {
    let losses = measure(|_, port| Some(if port < 3 { Flag::Fin } else { Flag::Ack }));
    assert_eq!((losses.open, losses.is_any()), (OPEN - 3, false));
}

#[test]
fn resets_are_repeated_after_a_measurement() {
    let now = Instant::now();
    let mut client = Client::new(1, now);
    client.connect(now, 80);
    client.close_all();
    client.take_segments();
    client.verify_from(now);
    assert!(client.take_losses(now).is_some());
    assert!(matches!(client.take_segments()[..], [Segment { port: 80, flag: Flag::Reset, sequence: 1, .. }]));
}

#[test]
fn a_connection_of_an_earlier_drill_is_reset_and_does_not_count() {
    let now = Instant::now();
    let mut client = Client::new(1, now);
    client.connect(now, 80);
    client.receive(now, Segment { port: 80, flag: Flag::Ack, sequence: 7, acknowledgment: 1, length: 0 });
    assert!(matches!(client.take_segments()[..], [.., Segment { flag: Flag::Reset, sequence: 1, .. }]));
    client.verify_from(now);
    assert_eq!(client.take_losses(now), Some(Losses::default()));
}
