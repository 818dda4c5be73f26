"""The parts of `scripts/chaos/soak`."""
