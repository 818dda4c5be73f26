"""A careless client hurts only itself."""
