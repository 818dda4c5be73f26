"""Transactions: error codes, restarts, corruption and commands."""
