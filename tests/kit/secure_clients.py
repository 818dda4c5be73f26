"""A secure cluster whose settings reach the programs under test through the environment.

SECURE_PORT                 the port of the clients' listener
SSL_CERT_FILE               the CA; NODE_EXTRA_CA_CERTS for Node.js
SASL_USER, SASL_PASSWORD    for SCRAM and PLAIN
KCAT_CONFIG, JAVA_CONFIG    properties files for librdkafka and for Java
"""

import os
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .secure import PASSWORD, SecureCluster
from .token_issuer import TokenIssuer

METHODS = ("sasl", "mtls", "oauth")
USER = "app"
JAVA = "org.apache.kafka.common.security"
EVERYTHING = ("--topic=*", "--group=*", "--transactional-id=*", "--cluster")


def settings_for(
    method: str, identity: Path, issuer: TokenIssuer,
) -> tuple[dict[str, object], dict[str, object]]:
    """For librdkafka and for Java."""
    common: dict[str, object] = {"security.protocol": "SSL" if method == "mtls" else "SASL_SSL"}
    if method == "mtls":
        return (common | {"ssl.certificate.location": identity, "ssl.key.location": identity},
                common | {"ssl.keystore.type": "PEM", "ssl.keystore.location": identity})
    if method == "sasl":
        common["sasl.mechanism"] = "SCRAM-SHA-256"
        jaas = f'{JAVA}.scram.ScramLoginModule required username="{USER}" password="{PASSWORD}";'
        return (common | {"sasl.username": USER, "sasl.password": PASSWORD},
                common | {"sasl.jaas.config": jaas})
    key, classes = "sasl.oauthbearer", f"{JAVA}.oauthbearer.OAuthBearerLogin"
    common |= {"sasl.mechanism": "OAUTHBEARER", f"{key}.token.endpoint.url": issuer.url}
    os.environ["JAVA_TOOL_OPTIONS"] = f"-Dorg.apache.kafka.{key}.allowed.urls={issuer.url}"
    return (
        common | {f"{key}.method": "oidc", f"{key}.client.id": USER, f"{key}.client.secret": "-"},
        common | {
            "sasl.jaas.config": f'{classes}Module required clientId="{USER}" clientSecret="-";',
            "sasl.login.callback.handler.class": f"{classes}CallbackHandler",
        },
    )


class ClientCluster(SecureCluster):
    """Its clients have their rights from ACLs. With tokens they log in again every few seconds."""

    def __init__(
        self, binary: Path, directory: Path, sets: Sequence[str] = (), method: str = "sasl",
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        issuer = TokenIssuer(directory)
        if method == "oauth":
            sets = [*sets, *issuer.sets, "connections_max_reauth_ms=5000"]
        second = ("SSL", "client_auth=required") if method == "mtls" else ("SASL_SSL",)
        super().__init__(binary, directory, sets, second)
        self.stack.enter_context(issuer)
        site, identity = self.site, self.site.certificate(USER)
        site.create_user(USER)
        site.allow(f"oauth:{USER}" if method == "oauth" else USER, "all", *EVERYTHING)
        kcat, java = settings_for(method, identity, issuer)
        kcat["ssl.ca.location"] = java["ssl.truststore.location"] = site.authority
        java["ssl.truststore.type"] = "PEM"
        for name, settings in (("KCAT_CONFIG", kcat), ("JAVA_CONFIG", java)):
            (directory / name).write_text("".join(f"{it}={settings[it]}\n" for it in settings))
            os.environ[name] = str(directory / name)
        os.environ["SSL_CERT_FILE"] = os.environ["NODE_EXTRA_CA_CERTS"] = str(site.authority)
        os.environ.update(SECURE_PORT=str(site.port + 2), SASL_USER=USER, SASL_PASSWORD=PASSWORD)

    @property
    def address(self) -> str:
        return ",".join(f"{place.host}:{place.port + 2}" for place in self.places)


def properties(variable: str, *prefixes: str) -> dict[str, str]:
    """The settings of the file that a variable names, once with each prefix."""
    text = Path(os.environ[variable]).read_text() if "SECURE_PORT" in os.environ else ""
    pairs = [line.split("=", 1) for line in text.splitlines()]
    return {prefix + key: value for prefix in prefixes or [""] for key, value in pairs}


def reach(bootstrap: str) -> dict[str, Any]:
    """The connection options of kafka-python and aiokafka."""
    return {"bootstrap_servers": bootstrap} if "SECURE_PORT" not in os.environ else {
        "security_protocol": "SASL_SSL", "ssl_context": ssl.create_default_context(),
        "sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": USER,
        "sasl_plain_password": PASSWORD, "bootstrap_servers": bootstrap,
    }
