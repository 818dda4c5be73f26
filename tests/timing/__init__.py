"""Clients with default settings that tell how long each record waited, while a cluster changes.

Those of `recording` wait for each answer and have settings that suit many faults in a short time.
These are what a user has, in an open loop. Each is a process of its own:

    PRODUCER BOOTSTRAP_SERVERS TOPIC PARTITIONS RECORDS_PER_S RECORD_BYTES [KEY=VALUE ...]

It prints `ready`. Records are numbered from 0, are due at fixed moments, and go to the partitions
in turn. A value is the moment at which the record was due, in decimal digits, and spaces behind it.
For each outcome there is a line, with nanoseconds of CLOCK_MONOTONIC:

    record NUMBER DUE ANSWERED OFFSET [why it failed]

SIGTERM ends it, once every record has its outcome.

A consumer reads what one idempotent producer writes to a new topic, without a group. It prints the
same lines when records arrive, and runs until it is killed:

    CONSUMER BOOTSTRAP_SERVERS TOPIC PARTITIONS [KEY=VALUE ...]

    librdkafka, librdkafka-consumer    the clients with confluent-kafka
    TimedProducer, TimedConsumer       the clients with Apache Kafka's own library
    producers                          starts them, waits for them, and has what they told
    restarts                           a rolling restart under their load

perf/clients has those with our own library, which take no settings and no SIGTERM.
"""
