//! Finds the commit that `highwater --version` prints. Outside a git checkout, `HIGHWATER_COMMIT` names it.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // An unpacked archive may lie inside another repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-env-changed=HIGHWATER_COMMIT");
    let named = std::env::var("HIGHWATER_COMMIT").ok();
    let commit = named.or_else(commit_of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    println!("cargo::rustc-env=HIGHWATER_BUILD_COMMIT={commit}");
}
