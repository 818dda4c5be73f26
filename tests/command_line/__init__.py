"""The checks of `scripts/interop/command-line`."""
