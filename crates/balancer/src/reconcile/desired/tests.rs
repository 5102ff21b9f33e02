use std::path::Path;

use super::*;

fn wanted(realservers: &str) -> Desired {
    let file = format!(
        "[[service]]\nname = 'web'\naddress = '192.0.2.10'\nport = 80\nscheduler = 'mh'\nflags = []\nforward = 'dr'\n\
         monitor = 'none'\nrealservers = [{realservers}]\n"
    );
    let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes()).unwrap();
    desired(&config, &Paths::default(), &BTreeMap::new(), &Decisions::new(), Routes::default())
}

#[test]
fn directors_with_the_same_assignment_have_the_same_digest() {
    let [one, other] = ["tcp 192.0.2.10:80", "tcp 192.0.2.11:80"].map(|id| id.parse::<ServiceId>().unwrap());
    let digest = |realservers: &str| wanted(realservers).selection([&one]);
    let expected = 2_468_124_565;
    assert_eq!(digest("'10.0.0.1', '10.0.0.2'"), expected, "all releases must agree");
    assert_eq!(digest("'10.0.0.2', '10.0.0.1'"), expected, "another order in the file");
    assert_ne!(digest("'10.0.0.1'"), expected);
    assert_ne!(digest("'10.0.0.1', { address = '10.0.0.2', weight = 2 }"), expected);
    assert_eq!(wanted("'10.0.0.1', '10.0.0.2'").selection([&other, &one]), expected, "unknown services");

    let mut entry = wanted("'10.0.0.1', '10.0.0.2'").table.remove(&one).unwrap();
    let before = assignment_digest(one, &entry, &BTreeMap::new());
    entry.destinations.values_mut().next().unwrap().weight = Weight::QUIESCED;
    assert_ne!(assignment_digest(one, &entry, &BTreeMap::new()), before, "another availability");
}
