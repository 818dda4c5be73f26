"""Divides the Rust tests into sets, as filters of cargo-nextest."""

# Any other set of packages would have other features, and be built anew.
NEXTEST = "cargo nextest run --cargo-profile quick --workspace -E"
CRASHES = "test(/^crashes::/)"
# Tests that run thousands of seeds, or whole simulated clusters.
SWEEPS = "package(highwater-sim) | binary(world) | test(/^simulation::/)"
# Its programs measure io_uring itself.
FLOOR = "package(highwater-floor)"

# The crates whose unit tests read documents. Those tests run again after a change of the manual.
MANUAL_CRATES = {
    "client/cli": "highwater-cli",
    "engine/node": "highwater-node",
    "engine/ops": "highwater-ops",
    "tests/tidy": "highwater-tidy",
}
MANUAL = " | ".join(f"package({name})" for name in MANUAL_CRATES.values())
