#![no_main]

libfuzzer_sys::fuzz_target!(|datagram: &[u8]| mutation::netlink::check(datagram));
