//! Who owns a mirror, and the dead letters of a group.

use super::*;
use crate::config::group::{COPIES_DEAD_LETTERS, DEAD_LETTER_TOPIC, DELIVERY_LIMIT, GroupKey};
use crate::controller::delegations::GROUPS_BYTES_MAX;
use crate::image::delegations::{Owner, Work};
use crate::mirror::{self, Definition};

struct Site(Controller, Image);

impl Site {
    fn new() -> Site {
        let (mut controller, mut image) = controller();
        run(
            &mut controller,
            &mut image,
            create(vec![new_topic("dead", 1)]),
        );
        Site(controller, image)
    }

    /// Each login has half of the groups that fit.
    fn request(&mut self, user: &str, change: Change) -> ErrorCode {
        let owner = Owner {
            principal: user.into(),
            groups: "g".repeat(GROUPS_BYTES_MAX / 2),
            ..Owner::default()
        };
        let change = if change.orders_work() {
            Change::Owned(owner.into(), change.into())
        } else {
            change
        };
        code(&run(&mut self.0, &mut self.1, change)[0])
    }

    fn owner(&self, work: Work) -> Option<&str> {
        Some(&self.1.delegations.owner(work, "a")?.principal)
    }
}

fn set(group: &str, key: GroupKey, value: &str) -> Change {
    let change = ConfigChange {
        target: ConfigTarget::Group(group.into()),
        operations: vec![(key.name.into(), ConfigOperation::Set, Some(value.into()))],
        replace: false,
    };
    Change::Configure {
        changes: vec![change],
        validate_only: false,
        by_super_user: false,
    }
}

fn define(replaces: bool) -> Change {
    let definition = Definition {
        name: "a".into(),
        ..Definition::default()
    };
    Change::Mirror(
        "a".into(),
        mirror::Step::Define {
            definition,
            replaces,
        }
        .into(),
    )
}

#[test]
fn a_mirror_belongs_to_whoever_created_or_replaced_it() {
    let mut site = Site::new();
    let step = |step: mirror::Step| Change::Mirror("a".into(), step.into());
    for (user, change, owner) in [
        ("ann", define(false), Some("ann")),
        ("bob", define(false), Some("ann")),
        (
            "bob",
            step(mirror::Step::SetState(mirror::State::Paused)),
            Some("ann"),
        ),
        ("bob", define(true), Some("bob")),
        ("ann", step(mirror::Step::Delete), None),
    ] {
        assert_eq!(site.request(user, change.clone()), ErrorCode::None);
        assert_eq!(site.owner(Work::Mirror), owner, "{change:?}");
    }
}

#[test]
fn dead_letters_belong_to_whoever_last_directed_them() {
    let mut site = Site::new();
    for (user, key, value, owner) in [
        ("ann", DEAD_LETTER_TOPIC, "dead", Some("ann")),
        ("bob", DELIVERY_LIMIT, "1", Some("ann")),
        ("bob", DEAD_LETTER_TOPIC, "missing", Some("ann")),
        ("bob", COPIES_DEAD_LETTERS, "true", Some("bob")),
        ("ann", DEAD_LETTER_TOPIC, "", None),
    ] {
        site.request(user, set("a", key, value));
        assert_eq!(site.owner(Work::DeadLetters), owner, "{}={value}", key.name);
    }
}

#[test]
fn a_setting_is_rejected_if_its_owner_does_not_fit() {
    let mut site = Site::new();
    for (user, group) in [("ann", "a"), ("ann", "b"), ("bob", "b")] {
        assert_eq!(
            site.request(user, set(group, DEAD_LETTER_TOPIC, "dead")),
            ErrorCode::None
        );
    }
    assert_eq!(
        site.request("ann", set("c", DEAD_LETTER_TOPIC, "dead")),
        ErrorCode::PolicyViolation
    );
    assert_eq!(site.1.group_text("c", &DEAD_LETTER_TOPIC), "");
}

#[test]
fn a_snapshot_keeps_the_owners() {
    let mut site = Site::new();
    site.request("ann", define(false));
    site.request("bob", set("a", DEAD_LETTER_TOPIC, "dead"));

    let snapshot = site.1.snapshot();
    site.1 = controller().1;
    for record in &snapshot {
        site.1.apply(record);
    }
    assert_eq!(site.owner(Work::Mirror), Some("ann"));
    assert_eq!(site.owner(Work::DeadLetters), Some("bob"));
}
