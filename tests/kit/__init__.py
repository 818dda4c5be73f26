"""The shared library of the tests, and of the programs in `scripts`, `perf` and `examples`.

Brokers, started and ended:
    server          any process that serves: its output, when it is ready, how it ends
    highwater       a Highwater under test, and starts that must be refused
    apache_kafka    an Apache Kafka to compare with
    commands        the command line of the binary, `log verify` among it
    procedures      what an operator does to a cluster: a node more, a new disk, a scrub
    topic           a topic of a cluster: who leads it, who is in sync, and waits for that
    numbered_lines  a load whose records tell what is missing
    operations      the HTTP endpoint of a node: metrics, health

Kafka's protocol, written by hand and sharing no code with the broker:
    protocol        numbers of requests and errors
    encoding        numbers and strings as they go over the wire
    records         record batches
    connection      requests and their answers over one socket
    kafka, groups   single requests about topics and records, about consumer groups
    group_member    a member of a consumer group

Checks and the machine:
    checks          a running broker, and the reason of a failure
    addresses       ports and subnets that no other test gets
    waiting         until a condition holds
    tables          results in Markdown
    pages           generated parts of the documents
    binary          which build is tested
    machine         ports, descriptors, memory, cached pages, directories to work in
    on_disk         directories that support direct I/O
    loop_devices    new loop devices, whose settings may be changed
    delay_line      a long network cable, without netem
    refused_calls   a seccomp filter that refuses a system call
    packages        what has to be installed first

A program elsewhere puts `tests` on `sys.path` before it imports the kit, as `scripts/cluster` does.
Tests are beside each file.
"""
