//! How lvsd's processor time and memory grow with the number of realservers: `./scripts/bench scale [ROW...]`.
//!
//! The guest has one processor, and its clock advances by a nanosecond for each instruction.

#![expect(
    clippy::cast_precision_loss,
    clippy::indexing_slicing,
    reason = "rounded output, lists of a known size"
)]

mod checked;
mod operations;

use common::Outcome;
use common::rows;

use operations::Cost;

#[derive(Clone, Copy)]
enum Row {
    /// Single operations with so many realservers.
    Operations(usize),
    Checked,
}

const ROWS: [(&str, Row); 4] = [
    ("1000", Row::Operations(1000)),
    ("10000", Row::Operations(10_000)),
    ("100000", Row::Operations(100_000)),
    ("checked", Row::Checked),
];

/// The highest desired growth of a cost for ten times the realservers.
const GROWTH_LIMIT: f64 = 12.0;

fn main() -> Outcome<()> {
    let rows = rows::selected(&ROWS)?;
    if !rows::counts_instructions() {
        return Err("this benchmark needs the guest: ./scripts/bench scale".into());
    }
    println!(
        "A millisecond is a million instructions. In brackets: growth for ten times the size (limit: {GROWTH_LIMIT})."
    );
    let mut previous: Option<(usize, Vec<Cost>)> = None;
    for (_, row) in rows {
        match row {
            Row::Operations(size) => {
                let (costs, delay) = operations::measure(size)?;
                let tenth = previous.filter(|(previous, _)| 10 * previous == size).map(|(_, costs)| costs);
                print(size, &costs, &tenth.unwrap_or_default());
                println!("  from the failed answer to the kernel: {:.2} ms", 1e3 * delay.as_secs_f64());
                previous = Some((size, costs));
            }
            Row::Checked => checked::run()?,
        }
    }
    Ok(())
}

fn print(size: usize, costs: &[Cost], tenth: &[Cost]) {
    let figures =
        |cost: &Cost| [1e3 * cost.work.as_secs_f64(), cost.resident as f64 / 1e6, cost.peak as f64 / 1e6];
    let heads = ["processor, ms", "resident, MB", "peak, MB"].map(|head| format!("{head:>14}{:8}", ""));
    println!("\n{:<24}{}", format!("{size} realservers"), heads.concat().trim_end());
    for (index, cost) in costs.iter().enumerate() {
        let (mut cells, mut verdict) = (Vec::new(), "");
        for (column, figure) in figures(cost).into_iter().enumerate() {
            let growth =
                tenth.get(index).map(|tenth| figure / figures(tenth)[column]).filter(|it| it.is_finite());
            if growth.is_some_and(|growth| growth > GROWTH_LIMIT) {
                verdict = "above the limit";
            }
            cells.push(format!(
                "{figure:>14.2} {:<7}",
                growth.map_or_else(String::new, |it| format!("({it:.1})"))
            ));
        }
        println!("  {:<22}{}", cost.operation, (cells.concat() + verdict).trim_end());
    }
}
