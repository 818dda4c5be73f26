"""Apache Kafka on three nodes, each a broker and a controller, used as `kit.cluster.Cluster` is."""

from kit.apache_kafka import ApacheKafka, fetch
from kit.cluster import Nodes, loopback_places
from kit.machine import free_ports

# Clients get what they are promised only with these; everything else is Kafka's default.
REPLICATED = """\
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
share.coordinator.state.topic.replication.factor=3
share.coordinator.state.topic.min.isr=2
"""


class Node(ApacheKafka):
    """One of them. What nodes say to each other goes another way than what clients do."""

    def __init__(self, directory, node, place, voters, more, environment=None):
        self.place = place
        host, port = place.peer_address.rsplit(":", 1)
        client, controller = f"{place.host}:{place.port}", f"{host}:{int(port) + 1}"
        properties = f"""\
node.id={node}
controller.quorum.voters={voters}
listener.security.protocol.map=CLIENTS:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PEERS
listeners=CLIENTS://{client},PEERS://{place.peer_address},CONTROLLER://{controller}
advertised.listeners=CLIENTS://{client},PEERS://{place.peer_address}
{REPLICATED}{more}"""
        super().__init__(directory, properties, environment, prefix=place.prefix)

    @property
    def address(self):
        return f"{self.place.host}:{self.place.port}"


class KafkaCluster(Nodes):
    """Three of them; `properties` are more lines of server.properties."""

    def __init__(self, directory, places=None, properties="", environment=None):
        fetch()
        self.properties, self.environment = properties, environment
        places = places or loopback_places(free_ports(3))
        peers = (place.peer_address.rsplit(":", 1) for place in places)
        controllers = (f"{host}:{int(port) + 1}" for host, port in peers)
        self.voters = ",".join(f"{node}@{address}" for node, address in enumerate(controllers, 1))
        super().__init__(directory, places)

    def __exit__(self, *failure):
        # The last one that is told to stop waits for the others.
        self.kill()
        return super().__exit__(*failure)

    def begin(self, node, place, data_dir):
        return Node(data_dir, node, place, self.voters, self.properties, self.environment)
