"""Clients that write down what they do, as `histories` describes it, and what starts and ends them.

Each is a process of its own, so that its language does not matter:

    CLIENT ROLE --bootstrap-server LIST --topic NAME --partitions N --history FILE
                --process N --processes N --seed N --group NAME --acks all|1
                [--until OFFSETS, as JSON by partition]

    producer    sends a few records at a time, and waits for their acknowledgements
    short-lived runs many producers at a time, each for a single send: see below
    reader      is assigned every partition, and polls
    member      subscribes to the topic as a member of the group, polls and commits
    auditor     reads everything from the beginning to the end, at least up to these offsets

It appends a line to its history for the beginning and the end of each operation, with the time of
CLOCK_MONOTONIC. After an outcome that nobody knows it goes on as the process with a number that is
higher by --processes. A record's value is a number, in decimal digits, and spaces behind it; the
numbers of a client leave the remainder --process when they are divided by --processes. The end of
standard input ends a client after the operation that is under way; whatever it cannot explain ends
it with an exit code other than 0 and a reason on standard error.

A short-lived producer has the library's default retries. It sends a few records to each of three
partitions, with pauses but without waiting for responses, so several batches are in flight. Then it
waits for the results and is closed. Its life is one send, marked "new-producer?".
The client runs several lanes of such producers; each lane is a process of the history.

    librdkafka    the client with confluent-kafka, `recorder` writes its history
    JavaClient    the client with Apache Kafka's own library; it is no auditor
    programs      makes them ready, and our own one: bench-harness/load/examples/recording.rs
    clients       starts and ends them, and puts their histories together
"""
