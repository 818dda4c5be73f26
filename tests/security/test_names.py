"""One way of logging in cannot name the users of another."""

from argparse import Namespace
from pathlib import Path

import pytest

from kit import logins
from kit.highwater import refused_start
from kit.messages import errors
from kit.secure import PASSWORD
from kit.token_issuer import TokenIssuer
from suite import needs

from .authority import CA, LEAF, issue
from .endpoint import Browser
from .setup import LOGIN_FAILED, audited, is_served, new_site, outcome, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def test_only_its_issuer_gives_names_with_a_prefix(args: Namespace, path: Path) -> None:
    site, user = new_site(args, path), "oauth:app"
    with serving(site):
        site.create_user(user)
        site.log_in(user)

    root = issue(path / "root", None, CA)
    mutual = site.listener("SSL", "client_auth=required", f"tls_ca_file={root}")
    with TokenIssuer(path) as own, TokenIssuer(site.directory) as other:
        table = [f"issuer.b.{it}" for it in (*other.sets, "oauth_principal_prefix=")]
        with serving(site, *own.sets, *table, *mutual) as node:
            node.line(lambda it: "issuer.b.oauth_principal_prefix" in it, 5, "warn")
            assert outcome(site, own.token()) == outcome(site, other.token()) == "accepted"
            for name in (user, "ANONYMOUS"):
                assert "reserved" in outcome(site, other.token(sub=name)), name

            assert errors(logins.plain(site.connect(), user, PASSWORD)) == {LOGIN_FAILED}
            assert errors(logins.Scram(site.connect(), user).finish(PASSWORD)) == {LOGIN_FAILED}
            assert Browser(site, node).ask("/v1/session", user=user, password=PASSWORD)[0] == 401
            identity = issue(path / "app", root, LEAF, "-subj", f"/CN={user}")
            context = logins.tls_context(site.authority, identity)
            assert not is_served(logins.connect(f"127.0.0.1:{site.port + 2}", context))
            for mechanism in ("PLAIN", "SCRAM", "HTTP", "TLS"):
                audited(site, "login_failed", mechanism, "reserved")
            site.admin("user", "delete", user, "--yes")
            assert "reserved" in site.admin("user", "create", user, stdin=PASSWORD, code=1)

        refused_start(args.binary, path / "2", "merge the users",
                      sets=[*own.sets, *(f"issuer.oauth.{it}" for it in other.sets)])
