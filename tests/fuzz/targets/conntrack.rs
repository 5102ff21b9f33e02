#![no_main]

libfuzzer_sys::fuzz_target!(|entry: &[u8]| {
    mutation::conntrack::check(entry);
});
