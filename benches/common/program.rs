//! The lvsd that is measured.

/// Returns the path in `LVSD_PROGRAM`, or that of the program that was built with the benchmark.
pub(crate) fn lvsd() -> String {
    std::env::var("LVSD_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_lvsd").to_owned())
}
