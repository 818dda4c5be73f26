//! A node as a process: everything about it that touches the operating system, and the `highwater`
//! binary. What a broker does is in `highwater_broker`, which knows no socket, file, thread or clock.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when the reader is gone.

pub mod barrier;
mod boot;
#[cfg(test)]
mod boot_tests;
mod bucket;
mod cluster_file;
pub mod cluster_format;
pub mod cluster_recover;
pub mod configuration;
mod console_token;
mod copier;
mod cpus;
pub mod dev;
mod directory_thread;
mod discovery;
pub mod doctor;
mod formatting;
mod journal_dir;
mod known_directories;
pub mod log_tool;
pub mod logging;
pub mod mirror_tool;
mod ops;
pub mod output;
mod own_address;
mod protections_file;
mod quarantine_count;
pub mod security;
pub mod serve;
mod spares;
pub mod startup_check;
mod stored_metadata;
mod systemd;
pub mod tier_tool;
pub mod tune;
pub mod watchdog;

/// The version this build calls itself; one that can lack rules says so.
pub const VERSION: &str = match highwater_base::mutants::POSSIBLE {
    true => concat!(env!("CARGO_PKG_VERSION"), " WITH MUTANTS"),
    false => env!("CARGO_PKG_VERSION"),
};

/// What `--version` prints: [`VERSION`], the commit, and a note if the build is not optimised.
#[must_use]
pub fn version_with_commit() -> &'static str {
    static TEXT: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    TEXT.get_or_init(|| {
        version_line(
            env!("HIGHWATER_BUILD_COMMIT"),
            highwater_base::IS_OPTIMISED_BUILD,
        )
    })
}

fn version_line(commit: &str, is_optimised: bool) -> String {
    // The note comes last, because programs read the version and the commit by position.
    let note = if is_optimised { "" } else { " not optimised" };
    format!("{VERSION} ({commit}){note}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_version_ends_in_a_note_unless_the_build_is_optimised() {
        let plain = format!("{} (abc1234)", super::VERSION);
        assert_eq!(super::version_line("abc1234", true), plain);
        assert_eq!(
            super::version_line("abc1234", false),
            format!("{plain} not optimised")
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_build_with_debug_assertions_is_not_optimised() {
        let version = super::version_with_commit();
        assert!(version.ends_with(" not optimised"), "{version}");
    }

    #[test]
    fn no_rule_can_be_taken_out_of_a_build_that_was_not_made_for_it() {
        let was_made_for_it = option_env!("HIGHWATER_MUTANTS").is_some_and(|it| !it.is_empty());
        assert_eq!(highwater_base::mutants::POSSIBLE, was_made_for_it);
        assert_eq!(
            super::VERSION == env!("CARGO_PKG_VERSION"),
            !was_made_for_it
        );
    }
}
