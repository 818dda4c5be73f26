"""Tiered storage, archives and restores."""
