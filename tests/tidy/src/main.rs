//! Prints the counts of the broker's structure beside their limits.

fn main() {
    for count in highwater_tidy::structure::counts() {
        println!(
            "{:3} (at most {:2})  {}",
            count.found.len(),
            count.max,
            count.what
        );
        count.found.iter().for_each(|it| println!("{:20}{it}", ""));
    }
}
