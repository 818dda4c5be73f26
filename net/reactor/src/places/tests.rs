use super::*;

const LIMITS: PlaceLimits = PlaceLimits {
    connections_max: 100,
    per_principal_max: usize::MAX,
    pending_max: 16,
    pending_per_address_max: 8,
};
const HERE: Location = Location {
    core: CoreId(63),
    connection: ConnectionId(7),
};
const PENDING: Role = Role::Pending { since_ns: 0 };
const LATER: Role = Role::Pending {
    since_ns: LOGIN_GRACE_NS,
};

fn user(name: &str) -> Role {
    Role::Named(Principal {
        name: name.into(),
        is_super: name == "admin",
    })
}

fn take(places: &Places, host: u8, role: Role) -> Option<Place> {
    let place = places.register([10, 0, 0, host].into());
    place.claim(role, &LIMITS).is_ok().then_some(place)
}

fn take_all(places: &Places, host: u8, role: Role) -> Vec<Place> {
    std::iter::from_fn(|| take(places, host, role.clone()))
        .take(1000)
        .collect()
}

fn kept(places: &[Place]) -> usize {
    places.iter().filter(|it| it.move_to(HERE).is_ok()).count()
}

#[test]
fn a_lone_party_has_every_place_and_yields_its_newest_down_to_an_equal_share() {
    for (first, second) in [
        (user("a"), user("b")),
        (user("a"), Role::Anonymous),
        (Role::Anonymous, user("b")),
        (Role::Anonymous, Role::Anonymous),
    ] {
        let places = Places::default();
        let lone = take_all(&places, 1, first.clone());
        assert_eq!(kept(&lone), 100);
        let other = take_all(&places, 2, second);
        assert_eq!(
            (kept(&lone[..50]), kept(&lone[50..]), kept(&other)),
            (50, 0, 50)
        );
        assert!(take(&places, 1, first).is_none());
        drop((lone, other));
        let table = places.lock();
        assert_eq!((table.entries.len(), table.free(&LIMITS)), (0, 100));
    }
}

#[test]
fn many_addresses_count_as_one_against_a_principal() {
    let places = Places::default();
    let named = take_all(&places, 1, user("a"));
    let strangers =
        Vec::from_iter((0..200).filter_map(|host| take(&places, host, Role::Anonymous)));
    assert_eq!((kept(&named), kept(&strangers)), (50, 50));
}

#[test]
fn a_super_user_gets_into_a_node_that_is_full_of_equals() {
    let places = Places::default();
    let users = Vec::from_iter((0..200).filter_map(|at| take(&places, 1, user(&at.to_string()))));
    assert_eq!(kept(&users), 100);
    let admin = take_all(&places, 1, user("admin"));
    assert!(take(&places, 1, user("another")).is_none());
    assert_eq!(kept(&admin), SUPER_USER_PLACES);
}

#[test]
fn a_full_node_admits_logins_which_displace_nobody_before_they_succeed() {
    let places = Places::default();
    let named = take_all(&places, 1, user("a"));
    let pending = take_all(&places, 1, PENDING);
    assert_eq!((kept(&named), kept(&pending)), (100, spare_places(100)));
    let limit = Full("connections_max", 100);
    assert_eq!(pending[0].claim(user("a"), &LIMITS), Err(limit));
    assert_eq!(
        pending[1].claim(user("b"), &LIMITS),
        Ok(Some(Displaced {
            location: Some(HERE),
            limit
        }))
    );
    assert_eq!(
        named[0].claim(user("a"), &LIMITS),
        Ok(None),
        "re-authentication keeps the place"
    );
}

#[test]
fn a_flood_of_logins_does_not_displace_that_of_another_address() {
    let places = Places::default();
    let floods = [1, 2].map(|host| take_all(&places, host, PENDING));
    assert_eq!(kept(&floods[0]) + kept(&floods[1]), LIMITS.pending_max);
    let login = take(&places, 3, PENDING).expect("a flood makes room");
    let _more = [1, 2].map(|host| take_all(&places, host, LATER));
    assert_eq!(login.claim(user("a"), &LIMITS), Ok(None));
}

#[test]
fn the_newer_half_of_overdue_logins_makes_room_for_equals() {
    let places = Places::default();
    let silent = take_all(&places, 1, PENDING);
    let later = take_all(&places, 1, LATER);
    assert_eq!(
        (kept(&silent[..4]), kept(&silent[4..]), kept(&later)),
        (4, 0, 4)
    );
    assert!(silent[4].claim(user("a"), &LIMITS).is_err());
    drop((silent, later));
    let scattered = Vec::from_iter((0..20).filter_map(|host| take(&places, host, PENDING)));
    assert_eq!(kept(&scattered), LIMITS.pending_max);
    assert!(take(&places, 99, LATER).is_some());
}

#[test]
fn the_limit_of_a_principal_spares_super_users() {
    let limits = PlaceLimits {
        per_principal_max: 1,
        ..LIMITS
    };
    let places = Places::default();
    for (name, expected) in [
        ("a", Err(Full("connections_per_principal_max", 1))),
        ("admin", Ok(None)),
    ] {
        let _first = take(&places, 1, user(name));
        assert_eq!(
            places
                .register([10, 0, 0, 2].into())
                .claim(user(name), &limits),
            expected
        );
    }
}
