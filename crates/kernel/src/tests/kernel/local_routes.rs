use std::net::IpAddr;

use crate::address::Addresses;
use crate::local_routes::LocalRoutes;
use crate::test_network::{enter_new_network, interface, ip};

#[test]
#[ignore = "needs the lab's kernel"]
fn packets_are_accepted_with_and_without_the_address() {
    enter_new_network();
    let mut routes = LocalRoutes::open().unwrap();
    let mut addresses = Addresses::open().unwrap();
    let vips: [IpAddr; 2] = ["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()];
    ip("route add local 192.0.2.99 dev lo");
    assert!(routes.list().unwrap().is_empty(), "routes of others");
    addresses.add_dummy(&interface("lvsd-vips")).unwrap();
    for vip in vips {
        let is_local = || ip(&format!("route get {vip}")).starts_with("local ");
        for attempt in ["first", "again"] {
            routes.add(vip).unwrap();
            assert_eq!(routes.list().unwrap(), [vip].into(), "{attempt}");
        }
        assert!(is_local());
        addresses.add_for(&interface("lvsd-vips"), vip.into(), 100).unwrap();
        addresses.remove(&interface("lvsd-vips"), vip.into()).unwrap();
        assert!(is_local(), "without the address");
        addresses.add_for(&interface("lvsd-vips"), vip.into(), 100).unwrap();
        for attempt in ["first", "again"] {
            routes.remove(vip).unwrap();
            assert!(routes.list().unwrap().is_empty(), "{attempt}");
        }
        assert!(is_local(), "with the address only");
        routes.add(vip).unwrap();
        routes.remove(vip).unwrap();
    }
}
