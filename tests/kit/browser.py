"""The web console of a node in headless Chromium."""

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from kit import environments, packages
from kit.binary import ROOT

WEB = ROOT / "engine" / "console" / "web"
WIDE, NARROW = {"width": 1280, "height": 800}, {"width": 390, "height": 800}
# It resolves no name, so a page can reach only the nodes.
FLAGS = ["--disable-gpu", "--disable-quic", "--no-proxy-server",
         "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.*"]
AUDIT = """async () => (await axe.run({resultTypes: ["violations"]})).violations
    .filter(it => ["serious", "critical"].includes(it.impact))
    .map(it => [it.id, it.nodes[0].html])"""


def node_modules(project: Path = WEB) -> Path:
    """The tools of package-lock.json, which are installed on first use."""
    stamp, lock = project / "node_modules" / ".package-lock.json", project / "package-lock.json"
    with packages.locked(f"npm-{project.name}"):
        if not stamp.exists() or stamp.stat().st_mtime < lock.stat().st_mtime:
            packages.require(npm="npm")
            packages.run(["npm", "ci", "--ignore-scripts", "--no-audit"], cwd=project)
    return Path(stamp.parent)


class Console:
    def __init__(self, page: Any, address: str) -> None:
        self.page, self.address = page, address
        self.faults: list[str] = []
        page.on("pageerror", lambda error: self.faults.append(str(error)))
        page.on("console", self._note)

    def _note(self, message: Any) -> None:
        if message.type == "error" and "Failed to load resource" not in message.text:
            self.faults.append(message.text)

    def open(self, path: str, **fields: object) -> None:
        """Returns when the page has its data."""
        self.page.goto("about:blank")
        self.page.goto(f"{self.address}/#/{path}?{urlencode(fields)}")
        self.page.locator("main:has(h1):not(:has([aria-busy]))").wait_for()

    def shows(self, *texts: str) -> None:
        for text in texts:
            self.page.get_by_text(text).filter(visible=True).first.wait_for()

    def row(self, table: str, *cells: str) -> None:
        """Waits for a row with exactly these texts."""
        rows = self.page.get_by_role("region", name=table, exact=True).locator("tr")
        for cell in cells:
            rows = rows.filter(has=self.page.get_by_text(cell, exact=True))
        rows.first.wait_for()

    def press(self, name: str, role: str = "button") -> None:
        """With the keyboard. A dialog is last in the page."""
        self.page.get_by_role(role, name=name, exact=True).last.press("Enter")

    def submit(self, button: str, **fields: object) -> None:
        form = self.page.locator("form").last
        for name, value in fields.items():
            control = form.locator(f"[name={name}]")
            is_choice = control.evaluate("it => it.tagName") == "SELECT"
            (control.select_option if is_choice else control.fill)(str(value))
        self.press(button)

    def change(self, opener: str, button: str, **fields: object) -> None:
        self.press(opener)
        self.submit(button, **fields)
        self.page.locator("dialog").wait_for(state="detached")

    def audit(self, name: str) -> None:
        """The page is accessible, fits its width, and has made no element of a user's text."""
        assert not self.page.locator("main img, main script, dialog img").count(), name
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((node_modules() / "axe-core" / "axe.min.js").read_text())
        looks = [(NARROW, "dark")] if os.environ.get("TEST_ALL_LOOKS") == "1" else []
        for size, theme in [*looks, (WIDE, "light")]:
            self.page.set_viewport_size(size)
            self.page.emulate_media(color_scheme=theme)
            self.faults += [f"{name}, {theme}: {it}" for it in self.page.evaluate(AUDIT)]
            if self.page.evaluate("document.documentElement.scrollWidth") > size["width"]:
                self.faults.append(f"{name} is wider than {size}")
            if directory := os.environ.get("TEST_SCREENSHOTS"):
                self.page.screenshot(path=f"{directory}/{theme}-{name}.png", full_page=True)


@contextlib.contextmanager
def browse(url: str) -> Iterator[Console]:
    """Takes the address of an endpoint, or the URL with a token that a node has printed."""
    address, _, token = url.partition("/#token=")
    packages.require(chromium="chromium")
    api = environments.BROWSER.load("playwright.sync_api")
    with api.sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)
        # The certificates are those of a test's own authority.
        page = browser.new_page(viewport=WIDE, ignore_https_errors=True, timezone_id="Asia/Tokyo")
        console = Console(page, address)
        try:
            if token:
                page.goto(url)
                page.wait_for_url(f"{address}/")
            yield console
        except api.Error as error:
            text = page.inner_text("body")[-2000:]
            raise AssertionError(f"{error}\n{console.faults}\n{page.url}: {text}") from None
        assert not console.faults, console.faults
