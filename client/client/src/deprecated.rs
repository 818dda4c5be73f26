//! Names from earlier releases, kept so that programs written against them still compile.

use crate::connection::ConnectionError;

impl ConnectionError {
    /// The former name of [`ConnectionError::WithoutRequest`].
    #[deprecated(since = "0.2.0", note = "use `ConnectionError::WithoutRequest`")]
    #[allow(non_upper_case_globals, reason = "it replaces an enum variant")]
    pub const Unasked: ConnectionError = ConnectionError::WithoutRequest;
}

#[cfg(test)]
#[allow(deprecated, reason = "the aliases are under test")]
mod tests {
    use crate::calls::{Call, GroupList, ListGroups, ListedGroup};
    use crate::connection::{Connection, ConnectionError};
    use crate::producer::Acks;

    /// Written against the first release; the point of this test is that it compiles.
    #[test]
    fn code_for_the_first_release_compiles() {
        let error = ConnectionError::Unasked;
        assert!(matches!(error, ConnectionError::Unasked));
        assert_eq!(error, ConnectionError::WithoutRequest);
        assert_eq!(Connection::new("test").outstanding_tags().count(), 0);
        assert_eq!(Acks::All.code(), -1);

        let groups: <ListGroups as Call>::Answer = GroupList {
            groups: vec![ListedGroup::default()],
            is_complete: true,
        };
        assert_eq!((groups.len(), groups[0].group.as_str()), (1, ""));
        assert_eq!((&groups).into_iter().count(), 1);
        assert_eq!(groups.into_iter().collect::<Vec<ListedGroup>>().len(), 1);
    }
}
