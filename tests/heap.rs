//! Free memory returns to the kernel. This needs a process of its own, with the allocator of the program.

use lvsd::support::heap::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

#[test]
fn gaps_are_returned_and_the_memory_between_them_keeps_its_content() {
    let pages = |field| -> usize {
        std::fs::read_to_string("/proc/self/statm").unwrap().split(' ').nth(field).unwrap().parse().unwrap()
    };
    let (mapped, resident) = (|| pages(0), || pages(1));
    support::heap::use_small_pages();
    let mut blocks: Vec<_> = (0..20_000).map(|number| (number, vec![7_u8; 5000])).collect();
    blocks.retain(|(number, _)| number % 1000 >= 750);
    let (mut trimmer, before) = (support::heap::Trimmer::default(), resident());
    trimmer.trim();
    assert!(resident() < before / 2, "{} of {before} pages", resident());

    blocks.retain(|(number, _)| number % 1000 == 999);
    let before = resident();
    (0..10).for_each(|_| trimmer.trim());
    assert!(
        resident() < before * 9 / 10,
        "{} of {before} pages, although the process has not grown",
        resident()
    );
    assert!(blocks.iter().all(|(_, block)| *block == [7; 5000]));

    let before = mapped();
    (0..50).for_each(|_| support::heap::Trimmer::default().trim());
    assert!(mapped() <= before, "the search itself must not need more and more memory");

    // In the same test, since another thread would map code meanwhile.
    let before = exact_resident_kilobytes();
    support::heap::release_code();
    assert!(exact_resident_kilobytes() < before, "the code that has started the test is still resident");
}

/// The counters in `statm` can lag by hundreds of pages.
fn exact_resident_kilobytes() -> usize {
    let sums = std::fs::read_to_string("/proc/self/smaps_rollup").expect("Linux 4.14 or later");
    let mut words = sums.split_whitespace().skip_while(|word| *word != "Rss:");
    words.nth(1).and_then(|number| number.parse().ok()).expect("a number after Rss")
}

#[test]
fn ordinary_and_realtime_threads_get_separate_blocks() {
    std::thread::scope(|scope| {
        for thread in 0..4_u8 {
            scope.spawn(move || {
                if thread % 2 == 0 {
                    support::heap::allocate_first();
                }
                for round in 0..200 {
                    let blocks: Vec<_> = (1..50).map(|size| vec![thread; size + round]).collect();
                    assert!(blocks.iter().flatten().all(|byte| *byte == thread));
                }
            });
        }
    });
}
