"""Consumer groups and queues."""
