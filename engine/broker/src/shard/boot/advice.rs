//! What startup tells the operator to do about corruption. Only a standalone node may be restored from
//! a backup: a member with an older copy of its disk would vote for records that it no longer has.

/// The remedy for files that startup can neither use nor repair.
pub(super) fn remedy(is_member: bool) -> &'static str {
    match is_member {
        true => {
            "replace this node's disk (\"A lost disk\" in docs/operations.md); the other nodes refill it. \
             Never put an older copy of a member's files back into a running cluster"
        }
        false => "restore the whole data directory from a backup, or move it away to start empty",
    }
}

#[cfg(test)]
mod tests {
    use super::super::Unusable;
    use super::*;

    #[test]
    fn a_member_is_never_advised_to_restore_a_backup() {
        let corrupt = Unusable::Damaged("the metadata log is corrupt".to_owned());
        for message in [remedy(true).to_owned(), corrupt.explain(true)] {
            assert!(
                !message.contains("backup") && !message.contains("restore"),
                "{message}"
            );
            assert!(message.contains("replace this node's disk"), "{message}");
        }
        assert!(corrupt.explain(false).contains("from a backup"));
    }
}
