"""Mirrors, and switches between sites."""
