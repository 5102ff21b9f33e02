use super::Score;

#[test]
fn scores_are_clamped_to_infinity() {
    // (number, score)
    let table = [
        (0, 0),
        (200, 200),
        (-200, -200),
        (999_999, 999_999),
        (1_000_000, 1_000_000),
        (1_000_001, 1_000_000),
        (i32::MAX, 1_000_000),
        (-1_000_001, -1_000_000),
        (i32::MIN, -1_000_000),
    ];
    for (number, score) in table {
        assert_eq!(Score::new(number).get(), score, "{number}");
    }
    assert_eq!((Score::INFINITY.get(), Score::NEG_INFINITY.get()), (1_000_000, -1_000_000));
    assert_eq!(Score::default(), Score::new(0));
}

#[test]
fn never_outweighs_always_and_always_outweighs_numbers() {
    let always = Score::INFINITY.get();
    let never = Score::NEG_INFINITY.get();
    // (one, other, sum)
    let table = [
        (0, 0, 0),
        (200, 100, 300),
        (200, -300, -100),
        (999_999, 1, always),
        (999_999, 999_999, always),
        (-999_999, -1, never),
        (-999_999, -999_999, never),
        (always, 0, always),
        (always, 999_999, always),
        (always, -999_999, always),
        (always, always, always),
        (never, 0, never),
        (never, 999_999, never),
        (never, -999_999, never),
        (never, never, never),
        (always, never, never),
    ];
    for (one, other, sum) in table {
        let a = Score::new(one);
        let b = Score::new(other);
        assert_eq!([a, b].into_iter().sum::<Score>().get(), sum, "{one} and {other}");
        assert_eq!([b, a].into_iter().sum::<Score>().get(), sum, "{other} and {one}");
    }
}

/// Sums in the output of Heartbeat: location, one score for each ping host, stickiness.
#[test]
fn sums_match_those_of_heartbeat() {
    // (scores, sum)
    let table: [(&[i32], i32); 4] = [
        (&[200, 100], 300),
        (&[2000, 2000, 2000, 3108], 9108),
        (&[3500, 6000, 3108], 12608),
        (&[-1_000_000, 200, 100], -1_000_000),
    ];
    for (scores, sum) in table {
        let total: Score = scores.iter().map(|&score| Score::new(score)).sum();
        assert_eq!(total.get(), sum, "{scores:?}");
    }
}

#[test]
fn a_sum_does_not_depend_on_the_order() {
    let always = Score::INFINITY.get();
    let never = Score::NEG_INFINITY.get();
    // (scores, sum)
    let table: [(&[i32], i32); 5] = [
        (&[], 0),
        (&[999_999, 999_999, -999_999], 999_999),
        (&[-999_999, -999_999], never),
        (&[always, -999_999, -999_999], always),
        (&[always, 1, never], never),
    ];
    for (scores, sum) in table {
        let total =
            |scores: &mut dyn Iterator<Item = &i32>| scores.map(|&score| Score::new(score)).sum::<Score>();
        assert_eq!(total(&mut scores.iter()).get(), sum, "{scores:?}");
        assert_eq!(total(&mut scores.iter().rev()).get(), sum, "{scores:?} backwards");
    }
}
