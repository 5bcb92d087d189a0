"""Checks the built site: its links lead to existing files and headings, it loads nothing from other
hosts, it remembers the reader's language, and its search finds pages for users (in chromium)."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from html.parser import HTMLParser
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import unquote, urlsplit

# Selects Go on one page, and writes into the title which language another page then shows.
# Then searches, and writes the first page that each search finds into the body.
PROBE_PAGE = """<iframe></iframe><script>
const open = (page) => new Promise((opened) => {
    const frame = document.querySelector("iframe");
    frame.onload = () => opened(frame.contentDocument);
    frame.src = page;
});
(async () => {
    const monitoring = await open("docs/operate/monitoring.html");
    const tabs = [...monitoring.querySelectorAll(".languages button")];
    tabs.find((tab) => tab.textContent === "Go").click();
    const stopping = await open("docs/guides/stopping.html");
    const chosen = stopping.querySelector(".languages [aria-pressed=true]").textContent;
    const node = [...stopping.querySelectorAll("td")].find((cell) => cell.textContent === "Node");
    document.title = `${chosen}, Node ${node.checkVisibility() ? "shown" : "hidden"}`;
    for (const words of SEARCHES) {
        const page = await open(`index.html?search=${encodeURIComponent(words)}`);
        const first = () => page.querySelector("#mdbook-searchresults a");
        while (!first()) await new Promise((later) => setTimeout(later, 50));
        document.body.append(`[${words}: ${first().pathname}]`);
    }
})();
</script>"""
# Searches, and the page that each must find first.
SEARCHES = {
    "extend": "/docs/start/leases.html",
    "Lease": "/docs/start/leases.html",
    "lock stuck": "/docs/operate/troubleshooting.html",
    "production": "/docs/start/production.html",
    "timeout": "/docs/reference/options.html",
    "unlock": "/docs/start/leases.html",
    "who holds": "/docs/operate/troubleshooting.html",
}


class Page(HTMLParser):
    """A page's links, the resources that it loads, and its anchors."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.links: list[str] = []
        self.loaded: list[str] = []
        self.anchors = {""}
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        for name, value in attributes:
            if (name == "id" or (tag, name) == ("a", "name")) and value:
                self.anchors.add(value)
            if name in ("href", "src") and value:
                self.links.append(value)
                if tag != "a":
                    self.loaded.append(value)


class Site(SimpleHTTPRequestHandler):
    """Serves the site, and PROBE_PAGE beside it."""

    def do_GET(self) -> None:
        if self.path != "/try":
            super().do_GET()
            return
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(PROBE_PAGE.replace("SEARCHES", str(list(SEARCHES))).encode())

    def log_message(self, *_: object) -> None:
        pass


def errors_in_browser(browser: str, site: Path) -> Iterator[str]:
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile,
        ThreadingHTTPServer(("127.0.0.1", 0), partial(Site, directory=site)) as server,
    ):
        Thread(target=server.serve_forever, daemon=True).start()
        options = "headless disable-gpu disable-quic no-first-run disable-sync"
        options += " disable-background-networking disable-component-update dump-dom"
        # Chromium does not start as root with its sandbox.
        options += " no-sandbox" if os.geteuid() == 0 else ""
        command = [browser, *(f"--{option}" for option in options.split())]
        command += [f"--user-data-dir={profile}", "--virtual-time-budget=20000"]
        command += [f"http://127.0.0.1:{server.server_port}/try"]
        shown = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        server.shutdown()
    if "<title>Go, Node hidden</title>" not in shown.stdout:
        yield "the language that was chosen on one page is not shown on the next"
    for words, page in SEARCHES.items():
        if f"[{words}: {page}]" not in shown.stdout:
            yield f"a search for {words!r} does not find {page} first"


def main() -> int:
    site = Path(sys.argv[1]).resolve()
    # Skip 404.html, whose links are relative to a server's root.
    pages = {file: Page(file) for file in site.rglob("*.html") if file.name != "404.html"}
    broken = set()
    for file, page in pages.items():
        for link in page.loaded:
            if urlsplit(link).netloc:
                broken.add(f"{file.relative_to(site)} loads {link}, which is not of this site")
        for link in page.links:
            parts = urlsplit(link)
            if parts.scheme or parts.netloc:
                continue
            target = (file.parent / unquote(parts.path)).resolve() if parts.path else file
            exists = target in pages and unquote(parts.fragment) in pages[target].anchors
            if not exists and (target in pages or not target.is_file()):
                broken.add(f"{file.relative_to(site)} links to {link}, which is not there")
    browser = shutil.which("chromium")
    if not browser:
        print("NOT RUN: the site's language tabs and search, as chromium is not installed")
        if os.environ.get("CI"):
            broken.add("CI must run every check; install chromium")
    else:
        broken.update(errors_in_browser(browser, site))
    print(*sorted(broken), sep="\n", end="\n" if broken else "")
    return 1 if broken or not pages else 0


if __name__ == "__main__":
    sys.exit(main())
