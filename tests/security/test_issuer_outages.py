"""A new signing key and an issuer that is down are not the client's fault."""

import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kit import logins
from kit.messages import errors
from kit.token_issuer import TokenIssuer
from kit.waiting import until
from suite import needs

from .test_authorization import http
from .endpoint import Browser, metric
from .setup import LOGIN_FAILED, conditions, is_served, new_site, outcome, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def test_a_new_signing_key_is_fetched_before_the_response(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets) as node:
        site.allow("oauth:app", "describe", "--cluster")
        running = site.connect()
        for _ in ("the first login", "its repetition"):
            issuer.published = [issuer.new_key()]
            assert not errors(logins.bearer(running, issuer.token())) and is_served(running)
        issuer.published = [issuer.new_key()]
        known = issuer.token()
        assert http(site, f"{node.operations}/metrics", Authorization=f"Bearer {known}")[0] == 200

        issuer.new_key()
        unknown = issuer.token()
        issuer.is_down = True
        assert outcome(site, unknown) == "closed"
        assert outcome(site, known) == "accepted"
        assert "expired" in outcome(site, issuer.token(exp=1))
        assert metric(site, node, "logins_unchecked_total") == 1
        assert "key-reload-failing" in conditions(site)

        issuer.is_down = False
        issuer.fetches = 0
        strangers = [site.connect() for _ in range(30)]
        with ThreadPoolExecutor(len(strangers)) as pool:
            codes = list(pool.map(lambda it: errors(logins.bearer(it, unknown)), strangers))
        assert codes == [{LOGIN_FAILED}] * len(strangers), codes
        assert issuer.fetches <= 5, "logins share a fetch"
        assert "key-reload-failing" not in conditions(site)


def test_a_console_session_outlasts_its_providers_outage(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    sets = ("ops_sso_client_id=console", "ops_sso_url=https://127.0.0.1/", "oauth_groups_claim=g")
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets, *sets) as node:
        site.admin("topic", "create", "deals", "prices")
        site.allow("*", "describe", "--cluster", "--topic=*")
        site.allow("Group:traders", "all", "--topic=deals", "--deny")
        browser = Browser(site, node)

        def topics() -> tuple[int, str]:
            return browser.ask("/v1/cluster/topics", "GET")

        # An ID token that expires at once is renewed for every request.
        issuer.id_claims = {"aud": "console", "exp": int(time.time())}
        issuer.published = [issuer.new_key()]
        assert browser.sign_on() == 200, "the node fetches the new key"
        _, shown = topics()
        assert "prices" in shown and "deals" not in shown, "the ID token lacks its groups"

        issuer.is_down = True
        assert topics()[0] == Browser(site, node).sign_on() == 503
        issuer.id_claims = {"aud": "console", "g": []}
        issuer.is_down = False
        until(lambda: "deals" in topics()[1], "the session goes on", interval_s=0.5)
