"""The parts of scripts/chaos/careless."""
