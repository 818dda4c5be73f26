"""Kafka's own tools."""
