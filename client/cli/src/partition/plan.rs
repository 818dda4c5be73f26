//! Where replicas go so that every broker has as many as any other, or one of them has none. Nothing moves
//! without need.

use std::collections::{BTreeMap, BTreeSet};

/// A partition and its replicas, the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub topic: String,
    pub partition: i32,
    pub brokers: Vec<i32>,
}

/// Brokers that may have replicas, with their racks.
pub type Racks = BTreeMap<i32, Option<String>>;

/// How many racks some brokers stand in. One that names none stands in one of its own.
fn rack_count(brokers: &[i32], racks: &Racks) -> usize {
    let named = brokers.iter().filter_map(|it| racks.get(it)?.as_ref());
    let unnamed = brokers
        .iter()
        .filter(|it| racks.get(it).is_none_or(Option::is_none));
    named.collect::<BTreeSet<_>>().len() + unnamed.count()
}

fn replaced(brokers: &[i32], from: i32, to: i32) -> Vec<i32> {
    let brokers = brokers.iter();
    brokers
        .map(|broker| if *broker == from { to } else { *broker })
        .collect()
}

fn loads(places: &[Place], racks: &Racks) -> BTreeMap<i32, usize> {
    let mut loads: BTreeMap<i32, usize> = racks.keys().map(|broker| (*broker, 0)).collect();
    for broker in places.iter().flat_map(|place| &place.brokers) {
        if let Some(load) = loads.get_mut(broker) {
            *load += 1;
        }
    }
    loads
}

/// What has to move so that a broker has nothing any more. It may be among `racks` or not. With `fewer` a
/// partition that has as many replicas as brokers stay goes on with one less.
///
/// # Errors
/// There is such a partition, and it is not to have fewer replicas, or has no other one.
pub fn drain(
    places: &[Place],
    racks: &Racks,
    leaving: i32,
    fewer: bool,
) -> Result<Vec<Place>, String> {
    let mut racks = racks.clone();
    racks.remove(&leaving);
    let (mut loads, mut moves) = (loads(places, &racks), Vec::new());
    for place in places
        .iter()
        .filter(|place| place.brokers.contains(&leaving))
    {
        let free = loads
            .iter()
            .filter(|(broker, _)| !place.brokers.contains(broker));
        let best = free.min_by_key(|(broker, load)| {
            let racks = rack_count(&replaced(&place.brokers, leaving, **broker), &racks);
            (std::cmp::Reverse(racks), **load, **broker)
        });
        let Some((&to, _)) = best else {
            if fewer && place.brokers.len() > 1 {
                let mut brokers = place.brokers.clone();
                brokers.retain(|broker| *broker != leaving);
                moves.push(Place {
                    brokers,
                    ..place.clone()
                });
                continue;
            }
            return Err(format!(
                "{}-{} has {} replicas, and without broker {leaving} there are {} brokers: add one first, \
                 or reduce the replication factor (--fewer-replicas)",
                place.topic,
                place.partition,
                place.brokers.len(),
                loads.len()
            ));
        };
        *loads.get_mut(&to).expect("it was chosen of them") += 1;
        moves.push(Place {
            brokers: replaced(&place.brokers, leaving, to),
            ..place.clone()
        });
    }
    Ok(moves)
}

/// Every partition with so many replicas: some on brokers that have few of them, or without its last ones.
///
/// # Errors
/// There are fewer brokers, or none is wanted.
pub fn resize(places: &[Place], racks: &Racks, replicas: usize) -> Result<Vec<Place>, String> {
    if replicas == 0 || replicas > racks.len() {
        return Err(format!(
            "a partition cannot have {replicas} replicas; allowed are 1 to {}, the number of brokers",
            racks.len()
        ));
    }
    let (mut wanted, mut loads) = (places.to_vec(), loads(places, racks));
    for place in &mut wanted {
        place.brokers.truncate(replicas);
        while place.brokers.len() < replicas {
            let mut free: Vec<(i32, usize)> = loads.iter().map(|it| (*it.0, *it.1)).collect();
            free.retain(|(broker, _)| !place.brokers.contains(broker));
            let best = free.into_iter().min_by_key(|(broker, load)| {
                let brokers = [&place.brokers[..], &[*broker]].concat();
                (
                    std::cmp::Reverse(rack_count(&brokers, racks)),
                    *load,
                    *broker,
                )
            });
            let (broker, _) = best.expect("there are as many brokers");
            place.brokers.push(broker);
            *loads.get_mut(&broker).expect("it is there") += 1;
        }
    }
    Ok(wanted)
}

/// Where partitions are to be so that no broker has more than one replica more than any other, as far as
/// racks allow.
#[must_use]
pub fn balance(places: &[Place], racks: &Racks) -> Vec<Place> {
    let (mut wanted, mut loads) = (places.to_vec(), loads(places, racks));
    while let Some((at, from, to)) = next_move(&wanted, &loads, racks) {
        wanted[at].brokers = replaced(&wanted[at].brokers, from, to);
        *loads.get_mut(&from).expect("it has replicas") -= 1;
        *loads.get_mut(&to).expect("it is a broker") += 1;
    }
    wanted
}

/// Of the places where partitions are to be those where they are not.
#[must_use]
pub fn moves(places: &[Place], wanted: Vec<Place>) -> Vec<Place> {
    let pairs = wanted.into_iter().zip(places);
    pairs
        .filter(|(wanted, place)| wanted != *place)
        .map(|it| it.0)
        .collect()
}

/// A partition, and the brokers between which its replica moves: from one with most to one with least.
fn next_move(
    places: &[Place],
    loads: &BTreeMap<i32, usize>,
    racks: &Racks,
) -> Option<(usize, i32, i32)> {
    let mut pairs: Vec<(usize, i32, i32)> = Vec::new();
    for (from, more) in loads {
        let others = loads
            .iter()
            .filter(|(_, less)| more.saturating_sub(**less) > 1);
        pairs.extend(others.map(|(to, less)| (more - less, *from, *to)));
    }
    pairs.sort_unstable_by_key(|(difference, from, to)| {
        (std::cmp::Reverse(*difference), *from, *to)
    });
    pairs.into_iter().find_map(|(_, from, to)| {
        let can_move = |place: &Place| {
            let brokers = &place.brokers;
            let is_free = brokers.contains(&from) && !brokers.contains(&to);
            is_free && rack_count(&replaced(brokers, from, to), racks) >= rack_count(brokers, racks)
        };
        let at = places.iter().position(can_move)?;
        Some((at, from, to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(brokers: &[&[i32]]) -> Vec<Place> {
        let brokers = (0..).zip(brokers);
        let place = |(partition, brokers): (i32, &&[i32])| Place {
            topic: "t".to_owned(),
            partition,
            brokers: brokers.to_vec(),
        };
        brokers.map(place).collect()
    }

    fn racks(names: &[&str]) -> Racks {
        let named = |name: &&str| (!name.is_empty()).then(|| (*name).to_owned());
        (1..).zip(names.iter().map(named)).collect()
    }

    #[test]
    fn a_new_broker_gets_its_share_and_nothing_else_moves() {
        let before = places(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]]);
        let racks = racks(&["", "", "", ""]);
        let wanted = balance(&before, &racks);
        let loads = loads(&wanted, &racks);
        assert!(loads.values().all(|load| *load == 3), "{loads:?}");
        assert_eq!(moves(&before, wanted).len(), 3);
        let even = places(&[&[1], &[2], &[3]]);
        assert_eq!(moves(&even, balance(&even, &racks)), []);
    }

    #[test]
    fn replicas_stay_in_as_many_racks_as_they_are() {
        let before = places(&[&[1, 2], &[1, 2], &[1, 2], &[1, 2]]);
        let racks = racks(&["a", "b", "b", "b"]);
        let moved = balance(&before, &racks);
        assert!(
            moved.iter().all(|it| rack_count(&it.brokers, &racks) == 2),
            "{moved:?}"
        );
        assert!(
            moved.iter().all(|it| it.brokers[0] == 1),
            "the only one in its rack"
        );
    }

    #[test]
    fn a_broker_that_leaves_has_nothing_in_the_end() {
        let before = places(&[&[1, 2, 3], &[4, 3, 1], &[2, 4, 1]]);
        let racks = racks(&["a", "b", "c", "b"]);
        let moves = drain(&before, &racks, 3, false).expect("there are enough");
        assert_eq!(moves, places(&[&[1, 2, 4], &[4, 2, 1]]));
        let fewer = racks_without(&racks, 4);
        let error = drain(&before, &fewer, 3, false).expect_err("two are left");
        assert!(error.contains("add one first"), "{error}");
        let moves = drain(&places(&[&[1, 3, 2]]), &fewer, 3, true);
        assert_eq!(moves, Ok(places(&[&[1, 2]])));
        let only = drain(&places(&[&[3], &[1]]), &racks, 3, true);
        assert_eq!(only, Ok(places(&[&[2]])), "it is moved, not dropped");
    }

    #[test]
    fn partitions_get_as_many_replicas_as_are_wanted() {
        let before = places(&[&[1, 2], &[2, 1], &[1, 2, 3]]);
        let racks = racks(&["a", "b", "b", "c"]);
        let three = resize(&before, &racks, 3).expect("there are enough");
        assert_eq!(three, places(&[&[1, 2, 4], &[2, 1, 4], &[1, 2, 3]]));
        let one = resize(&before, &racks, 1).expect("there are enough");
        assert_eq!(one, places(&[&[1], &[2], &[1]]));
        let error = resize(&before, &racks, 5).expect_err("there are four");
        assert!(error.contains("allowed are 1 to 4"), "{error}");
    }

    fn racks_without(racks: &Racks, broker: i32) -> Racks {
        let mut racks = racks.clone();
        racks.remove(&broker);
        racks
    }
}
