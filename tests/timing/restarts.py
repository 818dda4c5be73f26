"""A rolling restart as docs/operations.md has it, for `rolling` and for `perf/run cluster`."""


def restart(topic, node, binary=None):
    """SIGTERM, a start, with another binary if one is given, and the wait until it is in sync."""
    server = topic.cluster[node]
    server.stop()
    # Or what the others still say of the old process would pass for news of the new one.
    topic.wait_until_missed(node)
    if binary:
        server.binary = binary
    server.start_again()
    topic.wait_until_in_sync()


def roll(topic, binary=None):
    """All nodes, one after the other and without a pause; then preferred replicas lead again."""
    for node in topic.cluster.nodes:
        restart(topic, node, binary)
    topic.elect_preferred()
