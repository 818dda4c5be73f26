"""Every kind of corruption of a data directory."""
