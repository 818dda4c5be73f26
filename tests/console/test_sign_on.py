"""Single sign-on through a real OpenID provider."""

import contextlib
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import parse_qsl, urlencode

import pytest

from kit.browser import Console, browse
from kit.openid_provider import Provider
from kit.secure import Site
from security.setup import audited, new_site, serving
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(*needs.BROWSER, needs.OPENSSL)]

BUTTON = "Log in with single sign-on"


@contextlib.contextmanager
def signed_on(site: Site, *sets: str) -> Iterator[tuple[Console, Provider]]:
    address = f"127.0.0.1:{site.port + 2}"
    with (Provider(site.directory, f"https://{address}/") as provider,
          serving(site, *provider.sets, f"ops_listen={address}", f"ops_sso_url=https://{address}/",
                  "ops_sso_client_id=console", f"ops_sso_client_secret_file={provider.secret_file}",
                  *sets),
          browse(f"https://{address}") as it):
        provider.change(groups={"analyst": ["desk"]}, seconds=2)
        site.admin("topic", "create", "orders", "hidden")
        site.allow("Group:desk", "describe,alter", "--cluster", "--topic=orders")
        it.open("topics")
        it.audit("sign-on")
        it.press(BUTTON)
        it.page.wait_for_url(f"{provider.url}/**")
        it.submit("Sign-in", login="analyst", password="any")
        it.press("Continue")
        it.shows("oauth:analyst", "orders")
        assert it.page.url.startswith(f"{it.address}/#/topics"), "the code stays in the history"
        assert "hidden" not in it.page.inner_text("main")
        yield it, provider


def test_sign_on_follows_groups_and_logs_out(args: Namespace, path: Path) -> None:
    with signed_on(site := new_site(args, path)) as (it, provider):
        assert audited(site, "login", "OIDC")["groups"] == ["Group:desk"]
        it.open("access/roles")
        it.change("Add member", "Add", role="Group:risk", member="User:<img>")
        it.row("Roles", "Group:risk", "User:<img>")
        it.audit("roles")
        it.open("topics")
        provider.change(groups={})
        it.shows("lacks Describe on the cluster")
        cookies = [one for one in it.page.context.cookies() if "highwater" in one["name"]]
        it.press("Log out")
        it.press("Yes, sign me out")
        it.shows(BUTTON)
        it.page.context.add_cookies(cookies)
        it.open("topics")
        it.press(BUTTON)
        it.shows("Sign-in")


def test_sign_on_ends_when_idle_although_the_page_polls(args: Namespace, path: Path) -> None:
    public = ("ops_sso_client_id=public", "ops_sso_client_secret_file=")
    with signed_on(new_site(args, path), *public, "ops_sso_idle_ms=6000") as (it, provider):
        for _ in range(8):
            it.page.keyboard.press("Shift")
            it.page.wait_for_timeout(1000)
        assert "orders" in it.page.inner_text("main")
        it.shows(BUTTON)
        assert any("granted refresh_token" in line for line in provider.log)


def test_sign_on_rejects_an_altered_flow(args: Namespace, path: Path) -> None:
    with signed_on(site := new_site(args, path)) as (it, provider):
        def visit(**altered: str) -> None:
            it.page.goto("about:blank")
            it.page.context.clear_cookies(domain="127.0.0.1")
            (site.directory / "audit").write_text("")
            begun = it.page.request.post(f"{it.address}/v1/sso", data={}).json()
            url, _, query = begun["url"].partition("?")
            it.page.goto(f"{url}?{urlencode(dict(parse_qsl(query)) | altered)}")

        visit()
        it.shows("oauth:analyst")
        for reason, altered in (
            ("the state", {"state": "other"}), ("nonce", {"nonce": "other"}),
            ("invalid_grant", {"redirect_uri": f"{it.address}/?other"}),
            ("invalid_grant", {"code_challenge": "a" * 43}),
            ("provider has rejected", {"prompt": "unknown"}), ("audience", {}),
        ):
            provider.change(audience=None if altered else "other")
            visit(**altered)
            it.shows("single sign-on has failed", BUTTON)
            audited(site, "login_failed", "OIDC", reason)
        for status, fields, host in ((400, {"redirect_uri": "/"}, 1), (403, {}, 2)):
            assert status == it.page.request.post(
                f"{it.address}/v1/sso", data=fields, headers={"Host": f"127.0.0.{host}"}).status
