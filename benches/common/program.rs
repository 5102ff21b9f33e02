//! The lvsd that is measured.

/// Returns the path of the program.
pub fn lvsd() -> String {
    std::env::var("LVSD_PROGRAM").expect("./scripts/bench names the program in LVSD_PROGRAM")
}
