"""Traefik finds its routes in an agent of ours: in the catalog, as a part of the mesh, and in the key-value store."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests import long_search
from tests.interop.discovering import DiscoveryTestCase, needs
from tests.real.process import AGENT, fetch

#: Requests one after the other that must succeed before an instance counts as left out.
MANY = 10
ROUTE = "traefik.http.routers.site.rule=PathPrefix(`/`)"


class Site(ThreadingHTTPServer):
    """
    A web site that returns its name.

    @ivar port: where it listens, at 127.0.0.1.
    """

    def __init__(self, name: str, port: int = 0) -> None:
        class Page(BaseHTTPRequestHandler):
            """Every page."""

            def do_GET(self) -> None:
                """Return the name."""
                self.send_response(200)
                self.end_headers()
                self.wfile.write(name.encode())

            def log_message(self, *_: object) -> None:
                """Write nothing."""

        super().__init__(("127.0.0.1", port), Page)
        self.port = self.server_port
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self) -> None:
        """Refuse connections from now on."""
        self.shutdown()
        self.server_close()


@long_search
class TraefikTests(DiscoveryTestCase):
    """An agent, web sites, and a Traefik before them."""

    def setUp(self) -> None:
        needs("traefik")
        super().setUp()

    def site(self, name: str, port: int = 0) -> Site:
        """A web site that runs until the test ends."""
        site = Site(name, port)
        self.addCleanup(site.stop)
        return site

    def run_traefik(self, **providers: Any) -> None:
        """Start Traefik. @param providers: the configuration of each."""
        self.web = self.own_address()
        configuration = {
            "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
            "entryPoints": {"web": {"address": "{}:{}".format(*self.web)}},
            "providers": {"providersThrottleDuration": "100ms", **providers},
        }
        file = self.directory / "traefik.yml"
        file.write_text(json.dumps(configuration))
        self.run_program("traefik", f"--configFile={file}")

    def follow_catalog(self, **more: Any) -> None:
        """Start a Traefik that watches the catalog. @param more: options of C{consulCatalog}."""
        self.run_traefik(consulCatalog={"endpoint": {"address": self.http}, "watch": True, **more})

    def page(self) -> str:
        """What a client gets: the name of a site, or the status of an error."""
        answer = fetch(*self.web, "GET", "/")
        return answer.body.decode() if answer.status == 200 else str(answer.status)

    def pages(self) -> set[str]:
        """What many clients get."""
        return {self.page() for _ in range(MANY)}

    def test_catalog(self) -> None:
        """
        Traefik routes requests to the passing or warning instances that have the required tags, and follows changes of
        health, maintenance and registration.
        """
        one, two, hidden = (self.site(name) for name in ("one", "two", "hidden"))
        self.follow_catalog(exposedByDefault=False, constraints="Tag(`public`)")
        self.comes(self.pages, {"404"})
        tags = ["traefik.enable=true", ROUTE, "public"]
        self.register("web", "web1", one.port, Tags=tags)
        self.register("web", "web2", two.port, "critical", Tags=tags)
        self.register("web", "web3", hidden.port, Tags=tags[:2])
        self.comes(self.pages, {"one"})
        self.update("web2", "passing")
        self.comes(self.pages, {"one", "two"})
        self.update("web1", "critical")
        self.comes(self.pages, {"two"})
        self.update("web1", "warning")
        self.api("PUT", "/v1/agent/service/maintenance/web2?enable=true")
        self.comes(self.pages, {"one"})
        self.deregister("web1")
        self.comes(self.pages, {"404"})

    def test_stoppedInstance(self) -> None:
        """After an instance stops, and its check notices, no request fails. It is used again once it is back."""
        one, two = self.site("one"), self.site("two")
        for site, id in ((one, "web1"), (two, "web2")):
            check = {"TCP": f"127.0.0.1:{site.port}", "Interval": "1s"}
            self.register("web", id, site.port, Tags=[ROUTE], Check=check)
        self.follow_catalog()
        self.comes(self.pages, {"one", "two"})
        one.stop()
        self.comes(self.pages, {"two"})
        self.site("one again", one.port)
        self.comes(self.pages, {"one again", "two"})

    def test_mesh(self) -> None:
        """
        Traefik reaches a service through its sidecar proxy with mesh certificates, but only once no intention denies
        it.
        """
        mesh = self.own_address()
        sidecar = {"Address": mesh[0], "Port": mesh[1], "Checks": [{"TCP": f"{mesh[0]}:{mesh[1]}", "Interval": "1s"}]}
        rule = {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "edge", "Action": "deny"}]}
        self.api("PUT", "/v1/config", rule)
        self.register("web", "web1", self.site("one").port, Tags=[ROUTE], Connect={"SidecarService": sidecar})
        flags = ("connect", "proxy", "-sidecar-for=web1")
        proxy = self.run_program(*AGENT[:-1], *flags, env={"CONSUL_HTTP_ADDR": self.http})
        self.follow_catalog(connectAware=True, connectByDefault=True, serviceName="edge")
        self.comes(self.page, "502")
        proxy.wait_for("svc/edge may not come in")
        self.api("DELETE", "/v1/config/service-intentions/web")
        self.comes(self.page, "one")

    def test_keys(self) -> None:
        """Traefik reads its routes from the key-value store, and follows each write and deletion."""
        one, two = self.site("one"), self.site("two")
        self.run_traefik(consul={"endpoints": [self.http], "rootKey": "edge"})
        self.comes(self.pages, {"404"})

        host, port = self.http.split(":")

        def put(key: str, value: str) -> None:
            self.assertEqual(fetch(host, int(port), "PUT", f"/v1/kv/edge/http/{key}", value).status, 200)

        put("routers/site/rule", "PathPrefix(`/`)")
        put("routers/site/service", "web")
        put("services/web/loadBalancer/servers/0/url", f"http://127.0.0.1:{one.port}")
        self.comes(self.pages, {"one"})
        put("services/web/loadBalancer/servers/1/url", f"http://127.0.0.1:{two.port}")
        self.comes(self.pages, {"one", "two"})
        self.api("DELETE", "/v1/kv/edge/http/services/web/loadBalancer/servers/0?recurse")
        self.comes(self.pages, {"two"})
        self.api("DELETE", "/v1/kv/edge?recurse")
        self.comes(self.pages, {"404"})
