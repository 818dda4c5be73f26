//! One party cannot take all groups.

use highwater_base::account::{Account, Accounts, Party, Resource};
use highwater_groups::{GroupRequest, Ticket};

use crate::harness::{World, commit_request, config};

/// Commits once for each of so many new groups, and returns how many were created.
fn create(world: &mut World, account: &Account, prefix: &str, count: usize) -> usize {
    let before = account.held(Resource::Groups);
    for number in 0..count {
        let mut request = commit_request("", -1, 1);
        if let GroupRequest::Commit(commit) = &mut request {
            commit.identity.group = format!("{prefix}-{number}");
        }
        let (ticket, mut out) = (Ticket(world.answered.len() as u64), Vec::new());
        world
            .coordinator
            .handle_for(Some(account.clone()), world.now, ticket, request, &mut out);
        world.take(out);
        world.flush();
    }
    account.held(Resource::Groups) - before
}

#[test]
fn a_party_that_makes_up_groups_leaves_the_reserve_also_after_restarts() {
    let accounts = Accounts::of_one_core();
    let [careless, other] =
        ["careless", "other"].map(|name| accounts.of(Party::Principal(name.into())));
    let mut world = World::new(config());
    assert_eq!(create(&mut world, &careless, "cache-0", 1000), 904);

    for round in 1..4 {
        world.restart();
        assert_eq!(
            create(&mut world, &careless, &format!("cache-{round}"), 100),
            4
        );
    }
    assert_eq!(create(&mut world, &other, "shop", 40), 40);
}
