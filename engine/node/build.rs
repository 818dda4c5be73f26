//! Finds the commit that `highwater --version` prints. Outside a git checkout, `HIGHWATER_COMMIT` names it.
//!
//! The script runs again only when the binary's source changes. After a commit that changes only documents
//! or tests, the binary stays as it is, and names the earlier commit from which it was built.

use std::path::Path;
use std::process::Command;

const ROOT: &str = "../..";

/// The files that can change the binary, as git's path patterns.
const SOURCE: [&str; 12] = [
    "Cargo.toml",
    "Cargo.lock",
    "rust-toolchain.toml",
    ".cargo",
    "bench-harness",
    "client",
    "engine",
    "net",
    ":!*.md",
    ":(exclude,glob)*/*/tests/**",
    ":(exclude,glob)*/*/examples/**",
    ":(exclude,glob)engine/sim*/**",
];

fn git(arguments: &[&str], paths: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .current_dir(ROOT)
        .arg("--no-optional-locks")
        .args(arguments)
        .args(paths)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// Makes cargo run this script again when a file changes. `path` is relative to the repository.
fn watch(path: &str) {
    let path = Path::new(ROOT).join(path);
    // Cargo would run the script at every build for a file that is missing.
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

fn commit_of_checkout() -> Option<String> {
    // An unpacked archive may lie inside another repository.
    git(&["ls-files", "--error-unmatch"], &["engine/node/build.rs"])?;
    git(&["ls-files"], &SOURCE)?.lines().for_each(watch);

    let commit = git(&["rev-parse", "--short=7", "HEAD"], &[])?;
    if git(&["status", "--porcelain", "--untracked-files=no"], &SOURCE)?.is_empty() {
        return Some(commit);
    }

    // Committing the changes touches no source file, but has to remove the suffix.
    watch(&git(&["rev-parse", "--git-path", "index"], &[])?);
    Some(format!("{commit}-modified"))
}

fn main() {
    // Debuggers find a package's debug information by this id, and only some builds of GCC add one.
    println!("cargo::rustc-link-arg-bins=-Wl,--build-id");

    println!("cargo::rerun-if-env-changed=HIGHWATER_COMMIT");
    let named = std::env::var("HIGHWATER_COMMIT").ok();
    let commit = named.or_else(commit_of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    println!("cargo::rustc-env=HIGHWATER_BUILD_COMMIT={commit}");
}
