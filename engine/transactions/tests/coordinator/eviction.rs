//! The node's limits on ids and their memory.

use highwater_base::account::{Account, Accounts, Party, Resource};

use super::*;

impl Host {
    /// Later ids come earlier in the alphabet.
    fn churn(&mut self, count: usize) {
        for number in (0..count).rev() {
            self.now.wall_ms += 1;
            self.ask(&format!("sink-{number:03}"), INIT)
                .grant()
                .expect("there is room");
        }
    }

    fn init_for(&mut self, account: &Account, id: &str) {
        self.now.wall_ms += 1;
        let (account, request) = (Some(account.clone()), Request::new(id, INIT));
        self.it
            .handle_for(account, self.now, Ticket(0), request, &mut self.out);
        self.commit();
        self.responses
            .pop()
            .expect("it has a response")
            .grant()
            .expect("there is room");
    }

    fn restart_with(&mut self, limits: Limits) {
        self.it = Coordinator::new(self.it.config.clone(), limits);
        self.reload(None);
    }

    fn knows(&mut self, id: &str) -> bool {
        matches!(self.ask(id, Action::Describe), Response::Described(_))
    }
}

#[test]
fn the_longest_idle_ids_are_evicted_durably() {
    for (ids_max, bytes_max) in [(100, AMPLE), (AMPLE, 50_000)] {
        let (mut host, producer) = Host::limited(limits(ids_max, bytes_max));
        host.churn(150);
        assert!(host.it.id_count() <= ids_max && host.it.bytes() <= bytes_max);
        let kept = host.it.id_count();
        let warning = host.it.take_warning(host.now).expect("ids were evicted");
        assert_eq!(warning.evicted as usize, 151 - kept);
        host.restart_with(limits(AMPLE, AMPLE));
        assert_eq!(host.it.id_count(), kept);
        assert!(host.knows("sink-050") && !host.knows("sink-149"));
        host.grant(commit(producer))
            .expect("an open transaction is never evicted");
    }
}

#[test]
fn a_request_is_rejected_only_while_no_id_is_idle() {
    for limits in [limits(1, AMPLE), limits(AMPLE, 2000)] {
        let (mut host, producer) = Host::limited(limits);
        for warns in [true, false] {
            assert_eq!(host.ask("b", INIT).grant(), Err(ErrorCode::PolicyViolation));
            assert_eq!(host.it.take_warning(host.now).is_some(), warns);
        }
        host.grant(commit(producer)).expect("it succeeds");
        host.mark(2);
        host.ask("b", INIT).grant().expect("there is room");
    }
}

#[test]
fn a_transaction_does_not_grow_in_full_memory() {
    let (mut host, producer) = Host::limited(limits(AMPLE, 2000));
    assert_eq!(
        host.grant(add(producer, 3)),
        Err(ErrorCode::PolicyViolation)
    );
    assert_eq!(host.grant(add(producer, 2)), Ok(producer));
}

#[test]
fn loading_stays_within_the_limit() {
    let (mut host, _) = Host::open();
    host.churn(300);
    host.restart_with(limits(50, AMPLE));
    let kept = host.it.id_count();
    assert!(kept <= 50, "{kept} ids");
    host.commit();
    host.restart_with(limits(AMPLE, AMPLE));
    assert_eq!(host.it.id_count(), kept);
    assert!(host.knows("a") && host.knows("sink-000"));
}

#[test]
fn a_core_uses_the_share_of_others_until_they_need_it() {
    let mut shared = limits(640, AMPLE);
    shared.ids.cores = 64;
    let (mut first, _) = Host::limited(shared.clone());
    first.churn(510);
    assert_eq!(first.it.id_count(), 511);
    let (mut second, _) = Host::limited(shared);
    second.churn(5);
    first.pass_ms(100);
    assert!(first.it.id_count() < 490);
    assert_eq!(second.it.id_count(), 6);
}

#[test]
fn a_party_that_makes_up_ids_evicts_only_its_own() {
    let accounts = Accounts::of_one_core();
    let [careless, other] =
        ["careless", "other"].map(|name| accounts.of(Party::Principal(name.into())));
    let (mut host, _) = Host::limited(limits(100, AMPLE));

    host.init_for(&other, "nightly");
    for number in 0..150 {
        host.init_for(&careless, &format!("sink-{number}"));
    }
    assert!(host.knows("nightly") && !host.knows("sink-0"));
    assert_eq!(
        careless.held(Resource::TransactionalIds),
        host.it.id_count() - 2
    );

    host.restart_with(limits(100, AMPLE));
    host.it.supply(host.now, 5000..6000, &mut host.out);
    for number in 150..250 {
        host.init_for(&careless, &format!("sink-{number}"));
    }
    assert!(host.knows("nightly"));

    drop(host);
    assert_eq!(accounts.largest(1), []);
}
