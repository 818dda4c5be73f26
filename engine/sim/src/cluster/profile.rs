//! What a run of three nodes has most of. Nodes and the network fail in all of them.

use std::fmt;

use clap::ValueEnum;

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// Some of everything.
    #[default]
    Mixed,
    /// Two operators move partitions and elect leaders all the time.
    Reconfiguration,
    /// Disks fill up and stall, and one rots or is lost.
    Disks,
    /// Clocks run at a quarter to four times their rate, and the time of day jumps.
    Clocks,
}

/// As the command line names it.
impl fmt::Display for Profile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.to_possible_value();
        out.write_str(name.expect("every profile has a name").get_name())
    }
}
