"""Clusters that form, change, fail and recover."""
