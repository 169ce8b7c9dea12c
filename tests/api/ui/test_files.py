"""The web UI's files."""

import json
import os
import re
from hashlib import sha256
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking, settings
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.responses import UI_DISABLED
from txconsul.api.http.route_table import ROUTES
from txconsul.api.ui import files as routes_ui_files
from txconsul.api.ui.files import disabled_routes, web_routes
from txconsul.api.ui.own_files import read_files
from txconsul.net.http_server.response import HTTPResponse

WEB = Path(routes_ui_files.__file__).parent / "web"


class WebTests(SynchronousTestCase):
    """An agent with the web UI."""

    def serve(self, content_path: str = "/panel/", directory: str = "") -> Asking:
        """An API with the UI there."""
        asking = Asking()
        asking.api = APIDispatcher(
            asking.served.door, settings(), [*ROUTES, *web_routes(content_path, directory, "dc<1>")]
        )
        return asking

    def page(self, answer: HTTPResponse) -> str:
        """The text of what must be the page."""
        self.assertEqual(answer.status, 200)
        self.assertIn(b"Content-Type: text/html; charset=utf-8\r\n", answer.head)
        assert isinstance(answer.body, bytes)
        return answer.body.decode()

    def test_page(self) -> None:
        """Every path without a file returns the page, which says how many segments follow the path of the UI."""
        asking = self.serve()
        page = self.page(asking.ask("GET", "/panel/"))
        self.assertNotIn("panel", page)
        self.assertIn('content="dc&lt;1&gt;"', page)
        self.assertNotIn("{{", page)
        for path, depth in {"dc1/services": 2, "dc1/kv/a/b/": 4, "dc1/kv/a%2F%2Fb/edit": 5, "index.html": 1}.items():
            expected = page.replace('"depth" content="0"', f'"depth" content="{depth}"')
            self.assertEqual(self.page(asking.ask("GET", f"/panel/{path}")), expected)
        start = asking.ask("GET", "/panel/dc1/services?txconsul-start")
        self.assertEqual(start.body, (WEB / "start.js").read_bytes())

    def test_upgrade(self) -> None:
        """
        The UI's files under a version's URL are marked as immutable. An agent that has started with other files names
        a new version in its page, and gives 404 for the old version's URLs.
        """
        root = Path(self.mktemp()).resolve()
        root.mkdir()
        (root / "index.html").write_text("{{version}}")
        (root / "app.js").write_text("old")
        self.patch(routes_ui_files, "own_files", lambda: read_files(root))
        asking = self.serve()
        page = asking.ask("GET", "/panel/")
        self.assertIn(b"Cache-Control: no-cache\r\n", page.head)
        old = self.page(page)
        (root / "app.js").write_text("newer")
        module = asking.ask("GET", f"/panel/assets/{old}/app.js")
        self.assertEqual(module.body, b"old")
        self.assertIn(b"immutable", module.head)
        asking = self.serve()
        new = self.page(asking.ask("GET", "/panel/"))
        for agent in (asking, self.serve()):  # also one that has not been asked for the page
            self.assertEqual(agent.ask("GET", f"/panel/assets/{new}/app.js").body, b"newer")
            self.assertEqual(agent.ask("GET", f"/panel/assets/{old}/app.js").status, 404)
            self.assertEqual(agent.ask("GET", f"/panel/assets/{new}/other.js").status, 404)
        about = self.serve().ask("GET", "/v1/txconsul/ui/a%2F%2Fb").body
        assert isinstance(about, bytes)
        self.assertEqual(json.loads(about), {"Version": new, "Path": "a//b"})

    def test_files(self) -> None:
        """
        The UI's script, style sheet and C{robots.txt} are served with their content types, and with a
        Content-Security-Policy that allows scripts only from the agent.
        """
        asking = self.serve("/ui/")
        for name, kind in {"app.js": b"javascript", "style.css": b"text/css", "robots.txt": b"text/plain"}.items():
            answer = asking.ask("GET", f"/ui/{name}")
            self.assertEqual(answer.status, 200)
            self.assertIn(kind, answer.head)
            self.assertIn(b"default-src 'none'; script-src 'self'", answer.head)

    def test_modules(self) -> None:
        """
        Each JavaScript module that the UI imports exists, and C{vendor/README.md} lists each vendored library with its
        SHA-256.
        """
        for module in set(WEB.rglob("*.js")) - set(WEB.glob("vendor/*")):
            for name in re.findall(r'^import .* from "(.*)";$', module.read_text("utf-8"), re.M):
                self.assertTrue((module.parent / name).is_file(), f"{module.name} imports {name}")
        vendored = (WEB / "vendor" / "README.md").read_text("utf-8")
        for library in (WEB / "vendor").glob("*.js"):
            self.assertIn(f"`{library.name}`", vendored)
            self.assertIn(sha256(library.read_bytes()).hexdigest(), vendored)

    def test_namesKeepTheirCase(self) -> None:
        """No style changes the case of a text, because the text may have the name of a node, service or key."""
        changing = [path.name for path in WEB.rglob("*.css") if "text-transform" in path.read_text("utf-8")]
        self.assertEqual(changing, [])

    def test_root(self) -> None:
        """
        C{/} and the UI's path without its final slash redirect to the UI. If that is at C{/panel/}, C{/ui/} gives 404,
        and the API still responds.
        """
        asking = self.serve()
        answer = asking.ask("GET", "/")
        self.assertEqual((answer.status, answer.body), (301, b'<a href="/panel/">Moved Permanently</a>.\n\n'))
        self.assertIn(b"Location: /panel/?a=b\r\n", asking.ask("GET", "/panel?a=b").head)
        self.assertEqual(asking.ask("GET", "/ui/").status, 404)
        self.assertEqual(asking.ask("GET", "/v1/status/leader").status, 200)

    def test_disabled(self) -> None:
        """
        If the UI is disabled, C{/} (with status 200) and the UI's paths (with 404) return a text that says how to
        enable it.
        """
        asking = Asking()
        asking.api = APIDispatcher(asking.served.door, settings(), [*ROUTES, *disabled_routes("/ui/")])
        for path, status in {"/": 200, "/ui/": 404, "/ui/dc1/services": 404}.items():
            answer = asking.ask("GET", path)
            self.assertEqual((answer.status, answer.body), (status, UI_DISABLED))

    def test_ownDirectory(self) -> None:
        """
        With a custom UI directory, its files are served unchanged, and paths that lead outside it get its
        C{index.html}. Without that file, the UI's path gives 404.
        """
        root = Path(self.mktemp()).resolve()
        (root / "ui").mkdir(parents=True)
        (root / "secret").write_text("no")
        (root / "ui" / "index.html").write_text("{{mine}}")
        asking = self.serve(directory=str(root / "ui"))
        for path in (
            "/panel/",
            "/panel/..%2fsecret",
            "/panel/x%2f..%2f..%2fsecret",
            "/panel/%2f" + str(root / "secret"),
        ):
            self.assertEqual(self.page(asking.ask("GET", path)), "{{mine}}", path)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(root / "ui")
        (root / "ui" / "mine.html").write_text("also mine")
        for directory in (".", "../ui", f"{root}/ui/../ui"):
            relative = self.serve(directory=directory)
            self.assertEqual(self.page(relative.ask("GET", "/panel/..%2fsecret")), "{{mine}}", directory)
            self.assertEqual(self.page(relative.ask("GET", "/panel/mine.html")), "also mine", directory)
        (root / "ui" / "index.html").unlink()
        self.assertEqual(asking.ask("GET", "/panel/").status, 404)
