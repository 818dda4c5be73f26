//! Facts about the machine; whoever hosts a service finds them out.

/// How much memory the process may take, and what limits it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: u64,
    /// "the memory of this machine", or the file that holds the limit.
    pub set_by: String,
}
