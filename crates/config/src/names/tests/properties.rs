//! Random lines of `/etc/services` and `getent`.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn entries_are_found_beside_other_text(noise in "([0-9:/# \n]|tcp|.){0,40}", number: u16, address: IpAddr) {
        let services = Services::parse(&format!("{noise}\nwanted {number}/tcp #{noise}"));
        prop_assert_eq!(services.port("wanted", Protocol::Tcp), Some(number));
        prop_assert_eq!(parse_addresses(&format!("{noise}\n{address} STREAM {noise}")), [address]);
        prop_assert_eq!(parse_user(&format!("wanted:x:{number}:7:{noise}"), "wanted"), Some(UserIds { uid: number.into(), gid: 7 }));
        prop_assert_eq!(parse_user(&noise, "wanted"), None);
    }
}
