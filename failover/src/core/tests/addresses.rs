//! An address passes to another VIP in a rolling reload.

use super::LONG;
use super::net::{Net, name, node, three};
use crate::cib::Resource;
use crate::core::Settings;
use crate::score::Score;

const DC: usize = 0;
const GIVER: usize = 1;
const RECEIVER: usize = 2;

/// The giver and the receiver each own a VIP. The VIP of `holder` has a second address.
fn file(holder: usize) -> Settings {
    let mut settings = three();
    let template = settings.declaration.vips.remove(0);
    for (vip, owner) in [("web", GIVER), ("mail", RECEIVER)] {
        let mut addresses = vec![format!("192.0.2.{owner}/24")];
        if owner == holder {
            addresses.push("192.0.2.9/24".into());
        }
        let others = (0..3).filter(|id| *id != owner);
        let prefer = others.map(|id| (name(id), Score::NEG_INFINITY)).collect();
        settings.declaration.vips.push(Resource { name: vip.into(), addresses, prefer, ..template.clone() });
    }
    settings
}

fn start() -> Net {
    let mut net = Net::new(&file(GIVER));
    net.run(LONG);
    assert_eq!(net.view(DC).leader, Some(node(DC)));
    net
}

/// Returns the owners that yield the address once `id` has the new file.
fn reload(net: &mut Net, id: usize, digest: u64) -> Vec<usize> {
    net.reload(id, file(RECEIVER), digest);
    net.run(LONG);
    [GIVER, RECEIVER].into_iter().filter(|owner| net.yields_address(*owner)).collect()
}

#[test]
fn the_owner_whose_file_differs_from_the_document_yields() {
    let mut net = start();
    assert_eq!(reload(&mut net, RECEIVER, 2), [RECEIVER]);
    assert_eq!(reload(&mut net, DC, 2), [GIVER]);
    assert!(reload(&mut net, GIVER, 2).is_empty());
}

#[test]
fn an_owner_yields_to_an_owner_that_only_the_dc_hears() {
    let mut net = start();
    net.cut(GIVER, RECEIVER);
    net.run(LONG);
    assert_eq!(reload(&mut net, RECEIVER, 2), [RECEIVER]);
    assert_eq!(reload(&mut net, DC, 2), [GIVER]);
}

#[test]
fn nobody_yields_to_an_owner_without_the_address() {
    let mut net = start();
    assert!(reload(&mut net, GIVER, 2).is_empty());
    assert!(reload(&mut net, RECEIVER, 3).is_empty());
}

#[test]
fn nobody_yields_to_a_dead_owner() {
    let mut net = start();
    net.kill(GIVER);
    net.reload(RECEIVER, file(RECEIVER), 2);
    assert!(net.yields_address(RECEIVER));
    net.run(LONG);
    assert!(!net.yields_address(RECEIVER));
}

#[test]
fn the_file_of_the_dc_alone_does_not_change_the_document() {
    let mut net = start();
    reload(&mut net, DC, 2);
    assert_eq!(net.view(DC).document.cib().declaration, file(GIVER).declaration);
}
