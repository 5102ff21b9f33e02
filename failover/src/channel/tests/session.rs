use std::collections::BTreeSet;

use proptest::prelude::*;

use crate::channel::session::ReplayWindow;

#[test]
fn each_sequence_number_is_accepted_once() {
    // name, numbers, whether each is new
    let cases: &[(&str, &[u64], &[bool])] = &[
        ("in order", &[0, 1, 2], &[true, true, true]),
        ("any first number", &[1000, 1001], &[true, true]),
        ("twice", &[5, 5, 6, 5, 6], &[true, false, true, false, false]),
        ("out of order", &[5, 3, 4, 3], &[true, true, true, false]),
        ("63 late", &[100, 37, 37], &[true, true, false]),
        ("64 late", &[100, 36], &[true, false]),
        ("a jump within the window", &[1, 64, 1, 65, 1], &[true, true, false, true, false]),
        ("far ahead", &[1, u64::MAX, u64::MAX, u64::MAX - 1, 1], &[true, true, false, true, false]),
    ];
    for (name, numbers, expected) in cases {
        let mut window = ReplayWindow::default();
        let taken: Vec<_> = numbers.iter().map(|&number| window.insert(number)).collect();
        assert_eq!(taken, *expected, "{name}");
    }
}

proptest! {
    #[test]
    fn the_replay_window_behaves_like_a_set(numbers in prop::collection::vec(0..300_u64, 0..300)) {
        let mut window = ReplayWindow::default();
        let mut taken = BTreeSet::new();
        for number in numbers {
            let old = taken.last().is_some_and(|highest| number + 64 <= *highest);
            prop_assert_eq!(window.insert(number), !old && !taken.contains(&number), "{}", number);
            if !old {
                taken.insert(number);
            }
        }
    }
}
