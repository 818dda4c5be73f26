//! Starts the clients of a run.

use std::future::Future;
use std::rc::Rc;

use highwater_base::prng::Prng;
use highwater_client::driver::Runtime;

use super::World;
use crate::client::administrator::Administrator;
use crate::client::committer::{Committer, group_of};
use crate::client::member::{GROUP, Member};
use crate::client::producer::Writer;
use crate::client::reader::Follower;
use crate::client::recycler::Recycler;
use crate::client::{Client, Role};
use crate::lan::Lan;
use crate::plan::Kind;
use crate::programs::{self, compactor, deleter, mover};
use crate::scene::Shared;
use crate::stock::StockProducer;

impl World {
    /// Starts the client that creates the topic, the first producer, and the clients of the shape.
    pub(super) fn invite(&mut self, prng: &mut Prng) {
        self.add_program("creator", programs::create_topic);
        self.add(0, Kind::Producers, Prng::new(prng.next_u64()));
        self.invite_transactional(prng);
        for (number, kind) in (1..).zip(self.shape.clients.clone()) {
            let own = Prng::new(prng.next_u64());
            if self.plan.has(kind) {
                self.add(number, kind, own);
            }
        }
    }

    /// Starts one client. Producers, consumers and administrators exist on raw connections and as programs.
    fn add(&mut self, number: usize, kind: Kind, mut prng: Prng) {
        let (is_program, own) = (prng.chance(1, 2), Prng::new(prng.next_u64()));
        match kind {
            Kind::Producers if is_program => {
                self.add_program("producer", |it| programs::produce(it, u64::MAX, own));
            }
            Kind::Producers => {
                let first_token = self.scene.borrow_mut().new_producer();
                self.add_role("raw producer", Writer::new(first_token, &mut prng), own);
            }
            Kind::StockProducers => self.add_role("stock producer", StockProducer::default(), own),
            Kind::Consumers if is_program => {
                let machine = prng.below(self.shape.nodes as u64 + 1) as usize;
                let rack = (machine < self.shape.nodes).then(|| self.shape.rack_of(machine));
                self.add_program("consumer", |it| programs::consume(it, rack));
            }
            Kind::Consumers => self.add_role("raw consumer", Follower::new(&mut prng), own),
            Kind::Committers => {
                // Committers read the offsets of each other and of the members.
                let all = (1..).zip(&self.shape.clients).filter(|it| *it.1 == kind);
                let groups = all.map(|it| group_of(it.0, 0)).chain([GROUP.to_owned()]);
                let committer = Committer::new(number, groups.collect(), &mut prng);
                self.add_role("committer", committer, own);
            }
            Kind::Members => {
                let member = Member::new(number, self.shape.assignors.clone(), &mut prng);
                self.add_role("member", member, own);
            }
            Kind::Administrators if is_program => {
                self.add_program("deleter", |it| deleter::delete_records(it, number, own));
            }
            Kind::Administrators => self.add_role("administrator", Administrator::new(number), own),
            Kind::Movers => self.add_program("mover", |it| mover::move_partitions(it, own)),
            Kind::Compactors => self.add_program("compactor", |it| compactor::compact(it, own)),
            Kind::Recyclers => self.add_role("recycler", Recycler::default(), own),
            other => unreachable!("{other:?} is no client"),
        }
    }

    /// Starts a client on raw connections.
    pub(super) fn add_role(&self, name: &'static str, role: impl Role + 'static, prng: Prng) {
        let client = Client::new(&mut self.scene.borrow_mut(), name, Box::new(role), prng);
        Lan::spawn(client.run(Rc::clone(&self.scene)));
    }

    /// Starts a program, which is unfinished until it returns.
    pub(super) fn add_program<F>(&self, name: &'static str, program: impl FnOnce(Shared) -> F)
    where
        F: Future<Output = ()> + 'static,
    {
        let scene = Rc::clone(&self.scene);
        let number = scene.borrow_mut().new_client(name);
        let running = program(Rc::clone(&scene));
        Lan::spawn(async move {
            running.await;
            scene.borrow_mut().unfinished.remove(&number);
        });
    }
}
