"""Evaluates a NetworkPolicy as Kubernetes specifies it, since no network plugin runs here."""

from dataclasses import dataclass
from typing import Any

PEER_PORTS = {"9093/TCP", "9093/UDP"}
PORTS = {"9092/TCP", "9094/TCP", "9095/TCP", "9644/TCP"} | PEER_PORTS


@dataclass(frozen=True)
class Source:
    """A pod that connects to the nodes."""

    labels: dict[str, str]
    # None is the namespace of the policy.
    namespace: str | None = None


def selects(selector: Any, labels: dict[str, str]) -> bool:
    expressions = selector.get("matchExpressions", [])
    assert all(it["operator"] == "In" for it in expressions), expressions
    return (selector.get("matchLabels", {}).items() <= labels.items()
            and all(labels.get(it["key"]) in it["values"] for it in expressions))


def _is_peer(peer: Any, source: Source) -> bool:
    assert "ipBlock" not in peer, "a source has no address"
    if "namespaceSelector" in peer:
        labels = {"kubernetes.io/metadata.name": source.namespace or "own"}
        is_in_namespace = selects(peer["namespaceSelector"], labels)
    else:
        is_in_namespace = source.namespace is None
    return is_in_namespace and selects(peer.get("podSelector", {}), source.labels)


def _covers(entry: Any, port: str) -> bool:
    number, protocol = port.split("/")
    return (entry.get("protocol", "TCP") == protocol
            and bool(entry["port"] <= int(number) <= entry.get("endPort", entry["port"])))


def reachable(policy: Any, source: Source) -> set[str]:
    """Those of `PORTS` that the policy opens to the source. An empty list in a rule means all."""
    rules = [rule for rule in policy["spec"]["ingress"]
             if not rule.get("from") or any(_is_peer(peer, source) for peer in rule["from"])]
    return {port for port in PORTS for rule in rules
            if not rule.get("ports") or any(_covers(entry, port) for entry in rule["ports"])}
