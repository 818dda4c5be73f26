"""Checks that start no broker: lints, Rust tests, simulations and fuzzing."""
