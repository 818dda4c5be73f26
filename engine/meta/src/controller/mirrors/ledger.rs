//! Stores the [ledgers](crate::mirror::ledger) of mirrors.
//!
//! A book has up to 256 pages, one for each first byte of a fingerprint. A page is stored like the owner of
//! a mirror with the name `MIRROR/BOOK/PAGE`, which no mirror can have. Release 0.4.0 ignores such a record
//! and keeps it in its snapshots and catalogs, so a node can go back to that release.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, TopicId};

use crate::change::ChangeError;
use crate::controller::refuse;
use crate::image::delegations::{Owner, Work};
use crate::image::{Image, is_internal};
use crate::mirror::ledger::{Book, Fingerprint, HEADER, NEW, TAKEOVER, TopicOrigin};
use crate::mirror::{Description, PAGE_MAX};
use crate::record::MetadataRecord;

/// Stands in the place of an owner's principal, because an empty one removes the record.
const PRINCIPAL: &str = "ledger";
/// Of one stored page. A book then holds about 200,000 rights.
const PAGE_BYTES_MAX: usize = 32 << 10;

type Page = BTreeMap<Fingerprint, String>;

fn hexadecimal(key: Fingerprint) -> String {
    format!("{:032x}", u128::from_be_bytes(key))
}

/// One book of one mirror.
#[derive(Clone, Copy)]
struct Stored<'a> {
    mirror: &'a str,
    book: Book,
    image: &'a Image,
}

impl<'a> Stored<'a> {
    fn new(mirror: &'a str, book: Book, image: &'a Image) -> Stored<'a> {
        Stored {
            mirror,
            book,
            image,
        }
    }

    fn name(self, number: u8) -> String {
        format!("{}/{}/{number:02x}", self.mirror, self.book.name())
    }

    /// Each line has a fingerprint, a space and a value.
    fn text(self, number: u8) -> &'a str {
        let stored = self
            .image
            .delegations
            .owner(Work::Mirror, &self.name(number));
        stored.map_or("", |it| &it.groups)
    }

    fn page(self, number: u8) -> Page {
        let entry = |line: &str| {
            let (key, value) = line.split_once(' ')?;
            Some((
                u128::from_str_radix(key, 16).ok()?.to_be_bytes(),
                value.to_owned(),
            ))
        };
        self.text(number).lines().filter_map(entry).collect()
    }

    fn has(self, key: Fingerprint) -> bool {
        let wanted = hexadecimal(key);
        self.text(key[0])
            .lines()
            .any(|line| line.starts_with(&wanted))
    }

    /// The record that replaces a page, unless the page stays as it is.
    fn record(self, number: u8, text: String) -> Option<MetadataRecord> {
        if text == self.text(number) {
            return None;
        }
        let page = (!text.is_empty()).then(|| Owner {
            principal: PRINCIPAL.into(),
            groups: text,
            ..Owner::default()
        });
        Some(MetadataRecord::of_owner(
            Work::Mirror,
            &self.name(number),
            page.as_ref(),
        ))
    }

    /// The records that give the book exactly these entries.
    fn replace(self, entries: &Page) -> impl Iterator<Item = MetadataRecord> {
        (0..=u8::MAX).filter_map(move |number| {
            let mut first = [0; 16];
            first[0] = number;
            let page = entries
                .range(first..)
                .take_while(|(key, _)| key[0] == number);
            self.record(number, text_of(page))
        })
    }
}

fn text_of<'a>(entries: impl IntoIterator<Item = (&'a Fingerprint, &'a String)>) -> String {
    let lines = entries
        .into_iter()
        .map(|(key, value)| hexadecimal(*key) + " " + value + "\n");
    lines.collect()
}

/// Begins the ledger of a new mirror.
pub(super) fn begin(mirror: &str, image: &Image, records: &mut Vec<MetadataRecord>) {
    for book in Book::ALL {
        let mut entries = Page::new();
        if book != Book::Groups {
            entries.insert(HEADER, NEW.into());
        }
        if book == Book::Topics {
            let older = image.topics_by_name().filter(|it| !is_internal(&it.name));
            entries.extend(older.map(|it| (it.id.0, String::new())));
        }
        records.extend(Stored::new(mirror, book, image).replace(&entries));
    }
}

/// Removes the ledger of a deleted mirror.
pub(super) fn clear(mirror: &str, image: &Image, records: &mut Vec<MetadataRecord>) {
    for book in Book::ALL {
        records.extend(Stored::new(mirror, book, image).replace(&Page::new()));
    }
}

/// Notes that the way back takes a topic over. The rights in this cluster then follow the source too.
pub(super) fn note_takeover(
    mirror: &str,
    topic: [u8; 16],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    let entry = [(TAKEOVER, Some(hexadecimal(topic)))];
    [Book::Acls, Book::Quotas]
        .into_iter()
        .try_for_each(|book| amend(mirror, book, &entry, image, records))
}

/// The entries of a book from the page `first` on, as far as they fit into one response.
pub(super) fn read(mirror: &str, book: Book, first: u8, image: &Image) -> Description {
    let mut found = Description::default();
    for number in first..=u8::MAX {
        if found.ledger.len() >= PAGE_MAX {
            found.next = Some((String::new(), number.into()));
            break;
        }
        found
            .ledger
            .extend(Stored::new(mirror, book, image).page(number));
    }
    found
}

/// Sets entries, and removes those without a value.
pub(super) fn amend(
    mirror: &str,
    book: Book,
    changes: &[(Fingerprint, Option<String>)],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    let is_line = |value: &String| !value.contains(char::is_control);
    if book == Book::Topics
        || changes.len() > PAGE_MAX
        || !changes.iter().flat_map(|(_, value)| value).all(is_line)
    {
        let message = format!(
            "a request may change {PAGE_MAX} entries of a ledger, each of one line, and none about topics"
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }

    let (stored, mut pages) = (Stored::new(mirror, book, image), BTreeMap::new());
    for (key, value) in changes {
        let page = pages.entry(key[0]).or_insert_with(|| stored.page(key[0]));
        match value {
            Some(value) => page.insert(*key, value.clone()),
            None => page.remove(key),
        };
    }

    for (number, page) in pages {
        let text = text_of(&page);
        if text.len() > PAGE_BYTES_MAX {
            let message = format!(
                "the mirror cannot keep track of more {}; split it into several mirrors",
                book.name()
            );
            return refuse(ErrorCode::PolicyViolation, message);
        }
        records.extend(stored.record(number, text));
    }
    Ok(())
}

/// The origins of these topics, in their order.
pub(super) fn topic_origins(mirror: &str, ids: &[[u8; 16]], image: &Image) -> Description {
    let older = Stored::new(mirror, Book::Topics, image);
    let is_complete = older.has(HEADER);
    let origin = |id: &[u8; 16]| {
        // A restore brings back topics of any age.
        let restored = image.tiers.restored.get(&TopicId(*id));
        if image.tiers.attached.contains_key(&TopicId(*id)) {
            TopicOrigin::Attached
        } else if older.has(*id) {
            TopicOrigin::Older
        } else if is_complete && restored.is_none() {
            TopicOrigin::Newer
        } else {
            TopicOrigin::Unknown
        }
    };
    Description {
        origins: ids.iter().take(PAGE_MAX).map(origin).collect(),
        ..Description::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicConfig;
    use crate::mirror::ledger::fingerprint;

    const MIRROR: &str = "copy";

    fn change(image: &mut Image, decide: impl FnOnce(&Image, &mut Vec<MetadataRecord>)) {
        let mut records = Vec::new();
        decide(image, &mut records);
        for record in &records {
            image.apply(record);
        }
    }

    fn read_all(image: &Image) -> Page {
        let (mut all, mut next) = (Page::new(), Some(0));
        while let Some(first) = next {
            let found = read(MIRROR, Book::Acls, first, image);
            next = found.next.map(|(_, number)| number as u8);
            all.extend(found.ledger);
        }
        all
    }

    #[test]
    fn a_ledger_survives_a_snapshot_and_ends_with_its_mirror() {
        let mut image = Image::new(1, TopicConfig::default());
        let expected: Page = (0..600)
            .map(|it| (fingerprint(&it.to_string()), format!("a {it}")))
            .collect();
        let entries: Vec<_> = expected
            .iter()
            .map(|(key, value)| (*key, Some(value.clone())))
            .collect();
        for part in entries.chunks(PAGE_MAX) {
            change(&mut image, |image, records| {
                amend(MIRROR, Book::Acls, part, image, records).expect("the entries fit");
            });
        }

        let mut restarted = Image::new(1, TopicConfig::default());
        change(&mut restarted, |_, records| *records = image.snapshot());
        assert_eq!(read_all(&restarted), expected);

        change(&mut restarted, |image, records| {
            clear(MIRROR, image, records)
        });
        assert_eq!(restarted.delegations.records().count(), 0);
    }

    #[test]
    fn an_entry_cannot_forge_another_or_outgrow_its_page() {
        let image = Image::new(1, TopicConfig::default());
        for (book, value, code) in [
            (Book::Acls, "a\nb".to_owned(), ErrorCode::InvalidRequest),
            (Book::Topics, String::new(), ErrorCode::InvalidRequest),
            (
                Book::Groups,
                "a".repeat(PAGE_BYTES_MAX),
                ErrorCode::PolicyViolation,
            ),
        ] {
            let result = amend(
                MIRROR,
                book,
                &[(HEADER, Some(value))],
                &image,
                &mut Vec::new(),
            );
            assert_eq!(result.map_err(|it| it.code), Err(code), "{book:?}");
        }
    }
}
