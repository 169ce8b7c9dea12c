"""The web UI's files."""

from __future__ import annotations

import re
from hashlib import sha256
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.api.test_request_dispatch import Asking, settings
from txconsul.api.request_dispatch import API
from txconsul.api.responses import UI_DISABLED
from txconsul.api.route_table import ROUTES
from txconsul.http.response import Response
from txconsul.ui import files as routes_ui_files
from txconsul.ui.files import disabled_routes, web_routes

WEB = Path(routes_ui_files.__file__).parent / "web"


class WebTests(SynchronousTestCase):
    """An agent with the web UI."""

    def serve(self, content_path: str = "/panel/", directory: str = "") -> Asking:
        """An API with the UI there."""
        asking = Asking()
        asking.api = API(asking.served.door, settings(), [*ROUTES, *web_routes(content_path, directory, "dc<1>")])
        return asking

    def page(self, answer: Response) -> str:
        """The text of what must be the page."""
        self.assertEqual(answer.status, 200)
        self.assertIn(b"Content-Type: text/html; charset=utf-8\r\n", answer.head)
        assert isinstance(answer.body, bytes)
        return answer.body.decode()

    def test_page(self) -> None:
        """The page contains its base path. Every path without a file returns the page."""
        asking = self.serve()
        page = self.page(asking.ask("GET", "/panel/"))
        self.assertIn('<base href="/panel/">', page)
        self.assertIn('content="dc&lt;1&gt;"', page)
        self.assertNotIn("{{", page)
        for path in ("/panel/dc1/services", "/panel/dc1/kv/a/b"):
            self.assertEqual(self.page(asking.ask("GET", path)), page)

    def test_files(self) -> None:
        """All files of the page exist, and none is loaded from another host."""
        asking = self.serve("/ui/")
        for name, kind in {"app.js": b"javascript", "style.css": b"text/css", "robots.txt": b"text/plain"}.items():
            answer = asking.ask("GET", f"/ui/{name}")
            self.assertEqual(answer.status, 200)
            self.assertIn(kind, answer.head)
            self.assertIn(b"default-src 'none'; script-src 'self'", answer.head)

    def test_modules(self) -> None:
        """Every module that is imported is there, and what is vendored is as its list says."""
        for module in [*WEB.glob("*.js"), *WEB.glob("pages/*.js")]:
            for name in re.findall(r'^import .* from "(.*)";$', module.read_text("utf-8"), re.M):
                self.assertTrue((module.parent / name).is_file(), f"{module.name} imports {name}")
        vendored = (WEB / "vendor" / "README.md").read_text("utf-8")
        for library in (WEB / "vendor").glob("*.js"):
            self.assertIn(f"`{library.name}`", vendored)
            self.assertIn(sha256(library.read_bytes()).hexdigest(), vendored)

    def test_root(self) -> None:
        """The root redirects to the UI. Other paths do not exist."""
        asking = self.serve()
        answer = asking.ask("GET", "/")
        self.assertEqual((answer.status, answer.body), (301, b'<a href="/panel/">Moved Permanently</a>.\n\n'))
        self.assertEqual(asking.ask("GET", "/ui/").status, 404)
        self.assertEqual(asking.ask("GET", "/v1/status/leader").status, 200)

    def test_disabled(self) -> None:
        """Both addresses say how to enable the UI."""
        asking = Asking()
        asking.api = API(asking.served.door, settings(), [*ROUTES, *disabled_routes("/ui/")])
        for path, status in {"/": 200, "/ui/": 404, "/ui/dc1/services": 404}.items():
            answer = asking.ask("GET", path)
            self.assertEqual((answer.status, answer.body), (status, UI_DISABLED))

    def test_ownDirectory(self) -> None:
        """Files of another folder are shown as they are, and none beside it."""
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
        (root / "ui" / "index.html").unlink()
        self.assertEqual(asking.ask("GET", "/panel/").status, 404)
