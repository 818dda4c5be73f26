"""The differential test: our clients, Java and librdkafka go through the same everyday events.

    script      what a seed stands for: a group protocol, a start and some events
    events      each event, as steps of a run
    truncation  the one event that needs the whole cluster
    run         one script with one client: its topic, group, readers and writer
    history     what happened in a run
    judge       the four rules, and the comparison between clients
    play        many runs at once on one cluster
    cluster     that cluster, ours or Apache Kafka's, and the requests of its operator
    relay       the network between the clients and the nodes
    hosts       the processes in which the clients live

docs/internals/testing.md explains how to run it.
"""
