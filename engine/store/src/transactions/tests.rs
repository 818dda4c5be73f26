use highwater_base::prng::Prng;

use super::*;

/// The first offset of each transaction, with its marker's offset and outcome, by a search of the log.
fn search(log: &[Event]) -> Vec<(i64, Option<(i64, Outcome)>)> {
    let firsts = log.iter().enumerate().filter_map(|(at, event)| {
        let is_its = |it: &&Event| it.producer == event.producer;
        let is_first = event.marker.is_none()
            && log[..at]
                .iter()
                .rfind(is_its)
                .is_none_or(|it| it.marker.is_some());
        is_first.then(|| {
            (
                event.offset.0,
                log[at..]
                    .iter()
                    .filter(is_its)
                    .find_map(|it| Some((it.offset.0, it.marker?.outcome))),
            )
        })
    });
    firsts.collect()
}

#[test]
fn the_state_equals_a_search_of_the_committed_log() {
    for seed in 0..200 {
        let (mut prng, mut state, mut log, mut committed) =
            (Prng::new(seed), Transactions::default(), Vec::new(), 0);
        for _ in 0..100 {
            let somewhere = committed + prng.below((log.len() - committed + 1) as u64) as usize;
            match prng.below(10) {
                0 => {
                    log.truncate(somewhere);
                    state.cut(Offset(somewhere as i64));
                }
                1 => {
                    (state, committed) = (
                        Transactions::from_image(state.image(Offset::ZERO)),
                        log.len(),
                    )
                }
                2 | 3 => committed = somewhere,
                _ => {
                    let producer = ProducerEpoch::new(prng.below(3) as i64, 0);
                    let marker = [Outcome::Abort, Outcome::Commit]
                        .get(prng.below(5) as usize)
                        .map(|&outcome| Marker {
                            producer,
                            outcome,
                            coordinator_epoch: 0,
                        });
                    let event = Event {
                        commits_all: false,
                        offset: Offset(log.len() as i64),
                        producer,
                        at_ms: 0,
                        marker,
                    };
                    log.push(event);
                    state.note(event);
                }
            }
            let (found, end) = (search(&log[..committed]), committed as i64);
            state.apply_before(Offset(end));
            let stable = found
                .iter()
                .find(|it| it.1.is_none())
                .map_or(end, |it| it.0);
            assert_eq!(state.first_undecided().map_or(end, |it| it.0), stable);
            let to = prng.below(stable as u64 + 1) as i64;
            let from = prng.below(to as u64 + 1) as i64;
            let wanted = found.iter().filter(|it| {
                it.0 < to && matches!(it.1, Some((marker, Outcome::Abort)) if marker >= from)
            });
            let listed = state.aborted_in(Offset(from), Offset(to));
            assert_eq!(
                BTreeSet::from_iter(listed.map(|it| it.first_offset)),
                wanted.map(|it| it.0).collect()
            );
        }
    }
}
