"""Sessions and metrics of a secure node's operations endpoint."""

import base64
import json
import urllib.error
import urllib.request
from urllib.parse import parse_qsl

from kit.secure import SecureNode, Site


class Browser:
    """Makes the requests of the console's page, and keeps its cookies."""

    def __init__(self, site: Site, node: SecureNode) -> None:
        self.url = node.operations
        self.opener = urllib.request.build_opener(
            urllib.request.HTTPSHandler(context=site.tls), urllib.request.HTTPCookieProcessor())

    def ask(self, route: str, method: str = "POST", **fields: str) -> tuple[int, str]:
        body = json.dumps(fields).encode() if method == "POST" else None
        request = urllib.request.Request(
            self.url + route, body, {"Content-Type": "application/json"})
        try:
            with self.opener.open(request, timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def sign_on(self) -> int:
        """With a `TokenIssuer` as the provider. Returns the status of the login."""
        query = dict(parse_qsl(json.loads(self.ask("/v1/sso")[1])["url"].partition("?")[2]))
        return self.ask("/v1/session", state=query["state"], code=query["nonce"])[0]


def metric(site: Site, node: SecureNode, name: str) -> float:
    """The value of a metric without labels."""
    login = base64.b64encode(f"admin:{site.settings['sasl.password']}".encode()).decode()
    request = urllib.request.Request(
        f"{node.operations}/metrics", headers={"Authorization": f"Basic {login}"})
    with urllib.request.urlopen(request, context=site.tls, timeout=30) as response:
        lines = response.read().decode().splitlines()
    return next(float(it.split()[1]) for it in lines if it.startswith(f"highwater_{name} "))
