"""Command lines whose exit codes and JSON fields are recorded: the exit code, then the arguments.

They run in order. The topic `t` and the group `live`, which has a member, exist at the start.
"""

STANDALONE = """
0 topic create a b -p 2 --json
0 topic create a --if-not-exists --json
0 topic list --json
0 topic add-partitions b --total 3 --json
0 produce a -p 0 --report --json -m '{"key":"k","value":"v"}' -H h=x
0 produce a -p 0 --json -m '{"key_base64":"/w==","value_base64":"/w=="}'
0 consume a --from-beginning --exit-at-end --json
0 topic describe a --json
0 topic offsets a --json
0 config set a retention.ms=100000000 --json
0 config set --all-brokers log.retention.ms=100000000 --json
0 config set --broker 1 log.retention.ms=100000000 --json
0 config describe a --all --json
0 config set --all-brokers follower.replication.throttled.rate=1000000000
0 config set --all-brokers leader.replication.throttled.rate=1000000000
0 config set --all-brokers replica.alter.log.dirs.io.max.bytes.per.second=1000000000
0 config describe --broker 1 --all --json
0 config unset a retention.ms --json
0 group reset-offsets g --topic a --to-earliest --execute --json
0 group list --json
0 group describe g --json
0 group describe g --state --json
0 group describe live --members --json
0 group accept-loss --json
0 produce a --transactional-id x -m v
0 transaction list --json
0 transaction describe x --json
0 transaction accept-loss --json
3 transaction abort x --yes
0 top -d 200ms --json
0 cluster describe --json
0 cluster log-dirs --json
0 log scrub --json
0 profile create p -b 127.0.0.1:1 --json
0 profile list --json
0 profile use --none --json
1 topic create a
1 topic describe missing
1 topic list --profile p
1 config set a retention.ms=soon
1 group describe missing
1 group delete live --yes
1 produce missing -m x
1 produce a --partition 9 -m x
1 produce a --json -m not-json
1 consume missing
1 serve --config missing.toml
2 no-such-command
2 topic list --no-such-flag
2 topic list --profile missing
2 topic delete b
2 topic delete-records 'a*' --all
2 group delete 'g*'
3 topic list 'missing*'
3 topic list --unavailable
3 group list 'missing*'
3 consume b --exit-at-end
0 topic delete-records a --partition 0 --before 1 --yes --json
0 topic delete-records a --all --yes --json
0 group config g share.delivery.count.limit=3 --json
0 group config g --json
0 group delete-offsets g --topic a:0 --yes --json
0 group delete g --yes --json
0 topic delete b --yes --json
0 topic delete b --yes --if-exists
"""

# After the standalone node has stopped; its data directory is `data`.
STOPPED = """
0 log verify data --json
0 log dump data/topics/t --records --json
"""

CLUSTER = """
0 cluster balancer --json
0 cluster can-stop 3 --wait --allow-unreplicated --json
0 cluster resume 3 --json
0 cluster status --json
0 cluster upgrade --dry-run --json
0 cluster drain 3 --fewer-replicas --dry-run --json
0 cluster remove 3 --dry-run --json
0 cluster shrink --last-node 2 --dry-run --json
0 partition elect-leaders --json
0 partition recover t 0 --json
0 partition balance t --replication-factor 2 --dry-run --json
0 partition move t 0 --to 1 --json
2 cluster remove 3
"""

# The exit code of these depends on the machine, so only their fields are recorded.
ANY_EXIT_CODE = ("doctor --data-dir data --json",)

# Whether these arrays have elements depends on timing, and these objects have data as keys.
UNSTABLE_PATHS = {
    "top": (".slowest[]", ".slow_requests[]", ".clients[]"),
    "topic describe": (".configs.",),
}
