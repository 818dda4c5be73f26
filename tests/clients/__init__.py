"""Stock clients."""
