"""The program of the Python client that the variable CLIENT names."""

import os
import pkgutil

from clients import admin_checks, data_checks, group_checks, transaction_checks
from clients.checks import arguments, delete_own_topics, run_all

# Each client's view of the broker. Only the one under test is imported.
BROKERS = {
    "aiokafka": "clients.aiokafka_broker:Broker",
    "confluent": "clients.confluent_groups:GroupBroker",
    "kafka-python": "clients.kafka_python_broker:Broker",
}

if __name__ == "__main__":
    connect = pkgutil.resolve_name(BROKERS[os.environ["CLIENT"]])
    group_checks.run_member(connect)

    options = arguments(__doc__)
    broker = connect(options.bootstrap, options.prefix)
    functions = {
        **data_checks.checks(broker),
        **admin_checks.checks(broker),
        **group_checks.checks(broker),
        **transaction_checks.checks(broker),
    }
    run_all(options.checks, functions)
    delete_own_topics(broker)
