"""Teams of users, and their ACLs."""

from kit.messages import Message
from tail import many_topics

TEAM_SIZE = 100
LITERAL, READ, WRITE, ALLOW = 3, 3, 4, 3
# With these, a node accepts ACLs from a client that has not logged in.
SETTINGS = ["authorization_mode=audit", "super_users=User:ANONYMOUS"]


def users(team: int) -> list[str]:
    return [f"service-{it}-of-team-{team}" for it in range(TEAM_SIZE)]


def acls(team: int, suffix: str = "") -> list[Message]:
    """Each user reads and writes one topic. The fields of a filter have a suffix."""
    return [
        {
            f"resource_type{suffix}": many_topics.TOPIC_RESOURCE, f"resource_name{suffix}": user,
            f"pattern_type{suffix}": LITERAL, f"principal{suffix}": f"User:{user}",
            f"host{suffix}": "*", "operation": operation, "permission_type": ALLOW,
        }
        for user in users(team) for operation in (READ, WRITE)
    ]
