"""Histories of what clients did to a cluster and were told, and what is wrong with them.

A history is a list of operations in the order of their time, each a dictionary:

    {"index": 7, "type": "ok", "f": "send", "process": 2, "time": 41372215,
     "value": [["send", 3, [118, 20000017]]]}

    type     invoke, and later ok, fail (it did not happen) or info (nobody knows)
    f        send, poll, assign or subscribe
    process  who; it does one thing after the other, and gets a new number after an `info`
    time     nanoseconds since the run began
    value    of a send    [["send", KEY, VALUE], ...], and [OFFSET, VALUE] once it is acknowledged
             of a poll    [["poll"]], and then [["poll", {KEY: [[OFFSET, VALUE], ...], ...}]]
             of others    the keys

Faults are operations, too, of type `info` and of a process named "nemesis".

A key is a partition, a value a number that is sent to it once. An `assign` may have
"seek-to-beginning?", and a poll of a group's member "rebalance-log": the keys that it got and lost
meanwhile, [{"keys": [...]}, ...].

    analysis         anomalies, by the names that `jepsen.tests.kafka` has for them
    totals           how many records were lost, duplicated or reordered
    readers, order   the searches for them
    logs             what all operations say of each key
    lag              how far readers are behind
    files            histories as JSON lines, and as the EDN that Jepsen reads

Nothing here knows of brokers, clients or threads.
"""
