"""Programs without a proxy, beside Envoy: twisted.web, treq and httpx, as in docs/mesh/python.md."""

import asyncio
import os
import signal
import sys

import httpx

from tests import ROOT
from tests.interop.consul.beside_consul import consul
from tests.mesh.harness import MeshTestCase, examples, new_address
from txconsul.client import Client
from txconsul.client.web.httpx import AsyncConsulTransport, ConsulTransport

TWIST = (sys.executable, "-m", "twisted")


class NativeTests(MeshTestCase):
    def run_example(self, cluster, heading):
        """Run a client of the page as C{shop}, and return what it prints."""
        ((_, source),) = examples("python.md", heading).blocks
        environment = cluster.agent.environment(cluster.token("shop"))
        process = cluster.start_program(heading, sys.executable, "-c", source, env=environment)
        self.assertEqual(process.wait(), 0)
        return process.output

    def wait_for_instances(self, cluster, service, count):
        self.assertEventually(lambda: len(cluster.agent.call("GET", f"/v1/health/connect/{service}?passing")), count)

    def check_both_directions(self, cluster):
        cluster.allow("shop", "web")
        (self.directory / "greeting.py").write_text(examples("python.md", "Serve").blocks[-1][1])
        host, port = new_address()
        arguments = ("web", f"--listen=mesh:web:tcp:{port}:interface={host}", "--class=greeting.Greeting")
        paths = os.pathsep.join([str(self.directory), str(ROOT)])
        environment = {**cluster.agent.environment(cluster.token("web")), "PYTHONPATH": paths}
        web = cluster.start_program("web", *TWIST, *arguments, env=environment)
        upstream = cluster.service("shop", upstreams=["web"]).upstreams["web"]
        self.assertEventually(lambda: upstream.get().body, b"hello, shop")
        self.assertIn("hello, shop", self.run_example(cluster, "httpx"))
        cluster.deny("shop", "web")
        self.assertEventually(lambda: upstream.send(b"GET / HTTP/1.0\r\n\r\n"), b"")
        web.wait_for("/svc/shop may not come in")
        web.signal(signal.SIGTERM)
        web.wait()
        self.assertNotIn("Traceback", web.output)
        self.wait_for_instances(cluster, "web", 0)
        cluster.allow("shop", "web")
        cluster.service("web")
        self.assertEventually(upstream.send, b"web: hello")
        self.assertIn('"x-forwarded-proto": "http"', self.run_example(cluster, "treq"))

    def test_envoy(self):
        """Envoy calls a native server until it is denied, and a native client calls Envoy."""
        self.check_both_directions(self.cluster)

    def test_consul(self):
        """Envoy and native programs call each other at agents of Consul."""
        self.check_both_directions(self.new_cluster(program=[consul()]))

    def test_httpx(self):
        """
        The blocking and the asynchronous httpx transport reach a service with the TLS version that the mesh allows.
        Both raise C{ConnectError} and send no request if another service answers, if the token is not for the source,
        or if the name is no service.
        """
        cluster = self.cluster
        cluster.allow("shop", "db")
        cluster.write(Kind="mesh", TLS={"Outgoing": {"TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "TLSv1_2"}})
        db, token = cluster.service("db"), cluster.token("shop")
        cluster.register({"Name": "bank", **db.address.fields(), "Connect": {"Native": True}})
        for name in ("db", "bank"):
            self.wait_for_instances(cluster, name, 1)

        def make_client():
            return Client(str(cluster.agent.http), token=token, environment={})

        def blocking(source, *hosts):
            with httpx.Client(transport=ConsulTransport(source=source, make_client=make_client), timeout=None) as http:
                return [http.get(f"http://{host}.consul/{host}").status_code for host in hosts]

        async def asynchronous(source, *hosts):
            transport = AsyncConsulTransport(source=source, make_client=make_client)
            async with httpx.AsyncClient(transport=transport, timeout=None) as http:
                return [(await http.get(f"http://{host}.consul/{host}")).status_code for host in hosts]

        for get in (blocking, lambda *arguments: asyncio.run(asynchronous(*arguments))):
            self.assertEqual(get("shop", "db.service"), [200])
            for arguments, reason in (
                (("shop", "db.service", "bank.service"), "/svc/db answers instead of /ns/default/dc/dc1/svc/bank"),
                (("other", "db.service"), "'service:write' on \"other\""),
                (("shop", "db.query"), "not the name of a service in the mesh"),
            ):
                self.assertIn(reason, str(self.assertRaises(httpx.ConnectError, get, *arguments)))
        self.assertEqual([request.path for request in db.application.requests], ["/db.service"] * 4)
        versions = {name.rpartition("versions.")[2] for name in db.envoy.stats(r"listener.*ssl\.versions")}
        self.assertEqual(versions, {"TLSv1.2"})

    def test_httpxRotation(self):
        """A transport presents a new certificate without a restart."""
        cluster = self.new_cluster(client=None)
        cluster.allow("shop", "db")
        cluster.service("db", "http")
        self.wait_for_instances(cluster, "db", 1)
        token = cluster.token("shop")
        client = Client(str(cluster.agent.http), token=token, environment={})
        with httpx.Client(transport=ConsulTransport(source="shop", make_client=lambda: client), timeout=None) as http:

            def certificate():
                cluster.agent.call("GET", "/v1/agent/connect/ca/leaf/shop", token=token)  # renews it without a delay
                try:
                    return http.get("http://db.service.consul/").json()["headers"]["x-forwarded-client-cert"]
                except httpx.TransportError as error:  # Envoy may get the new root later
                    raise ConnectionError(error) from None

            first = certificate()
            new_key = {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
            cluster.agent.call("PUT", "/v1/connect/ca/configuration", new_key)
            self.assertEventually(lambda: certificate() == first, False)
