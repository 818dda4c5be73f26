"""kafka-acls, and the users and quotas of kafka-configs. Both sides have an authorizer."""

from kafka_tools.step import Order, Step, Suite

KAFKA_SETTINGS = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
PREFIXED = "--resource-pattern-type prefixed"
ACLS = (
    ("add", "--add --allow-principal User:a --operation Read --topic t"),
    ("producer", "--add --allow-principal User:b --producer --idempotent --topic t"),
    ("transactions", "--add --allow-principal User:b --producer --topic u --transactional-id x"),
    ("consumer", "--add --allow-principal User:c --consumer --topic * --group g"),
    ("deny", f"--add --deny-principal User:d --deny-host 127.0.0.9 --topic t {PREFIXED}"),
    ("again", "--add --allow-principal User:a --operation Read --topic t"),
    ("of a topic", "--list --topic t"),
    ("matching", "--list --topic tt --resource-pattern-type match"),
    ("of any pattern", "--list --topic t --resource-pattern-type any"),
    ("of a principal", "--list --principal User:b"),
    ("remove one", "--remove --force --allow-principal User:a --operation Read --topic t"),
    ("remove a resource", f"--remove --force --topic t {PREFIXED}"),
    ("what is left", "--list --topic t --resource-pattern-type any"),
)
CONFIGS = (
    ("password", "--alter --user a --add-config SCRAM-SHA-256=[password=p]", 0),
    ("second", "--alter --user a --add-config SCRAM-SHA-512=[iterations=8192,password=p]", 0),
    ("weak", "--alter --user a --add-config SCRAM-SHA-512=[iterations=9,password=p]", 1),
    ("quota", "--alter --user a --add-config producer_byte_rate=1024,request_percentage=2.5", 0),
    ("user", "--describe --user a", 0),
    ("delete", "--alter --user a --delete-config SCRAM-SHA-256", 0),
    ("delete again", "--alter --user a --delete-config SCRAM-SHA-256", 1),
    ("delete a quota", "--alter --user a --delete-config producer_byte_rate", 0),
    ("what is left", "--describe --user a", 0),
    ("nobody", "--describe --user nobody", 0),
    ("pair", "--alter --user a --client c --add-config consumer_byte_rate=9", 0),
    ("defaults", "--alter --user-defaults --client-defaults --add-config consumer_byte_rate=9", 0),
    ("pairs", "--describe --entity-type users --entity-type clients", 0),
    ("negative", "--alter --client c --add-config consumer_byte_rate=-1", 1),
    ("fraction", "--alter --client c --add-config consumer_byte_rate=1.5", 1),
    ("address", "--alter --ip 127.0.0.9 --add-config connection_creation_rate=5", 0),
    ("addresses", "--describe --entity-type ips", 0),
)
# Only Highwater's side logs in, and so has ACLs for the tools themselves.
OWN = ((r"^.*User:app.*\n", ""),)
SUITES = (
    Suite("acls", [Step(name, f"acls {it}", order=Order.SORTED, hide=OWN) for name, it in ACLS]),
    Suite("users", [
        Step(name, f"configs {it}", code, order=Order.SORTED) for name, it, code in CONFIGS
    ]),
)
