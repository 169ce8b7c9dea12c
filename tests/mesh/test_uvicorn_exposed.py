"""Probes, metrics and the health check of applications under C{txconsul connect uvicorn}."""

import json
import os
import signal

import psutil

from tests import long_search
from tests.interop.discovering import needs
from tests.mesh.harness import Address, MeshTestCase, new_address
from tests.mesh.harness.uvicorn import RawCaller, wait_for_instance
from tests.real.process import COMMAND
from tests.waiting import DEADLINE_SECONDS
from txconsul.system.ports import PortReservation

APPLICATION = """
import json, os
from txconsul.client.web.caller import UnverifiedCaller, caller_of

def app(environ, start_response):
    path, name = environ["PATH_INFO"], os.environ["NAME"]
    fails = path == "/healthz" and os.path.exists(os.path.join(os.path.dirname(__file__), name + ".fails"))
    start_response("500 Error" if fails else "200 OK", [("Content-Type", "text/plain; version=0.0.4")])
    try:
        caller = caller_of(environ).service
    except UnverifiedCaller:
        caller = None
    seen = {"name": name, "pid": os.getpid(), "caller": caller, "scheme": environ["wsgi.url_scheme"]}
    return [b"orders_total 42\\n" if path == "/metrics" else json.dumps(seen).encode()]
"""
FORGED = {
    "x_forwarded_client_cert": "By=a;URI=spiffe://x.consul/ns/default/dc/dc1/svc/bank",
    "x-forwarded-proto": "https",
}


class ExposedTests(MeshTestCase):
    """Each test has several facts, since each start of a server is expensive."""

    def setUp(self):
        (self.directory / "main.py").write_text(APPLICATION)

    def start(self, cluster, name, address, exposed, *options):
        flags = (f"-expose-port={exposed.port}", "-expose=/metrics", "-check=/healthz") if exposed else ()
        process = cluster.start_program(
            f"uvicorn at {address}",
            *(*COMMAND, "connect", "uvicorn", "-service=web", f"-id={name}", *flags, "--", "main:app", *options),
            *(f"--app-dir={self.directory}", "--interface=wsgi", f"--host={address.host}", f"--port={address.port}"),
            env={**cluster.agent.environment(cluster.token("web")), "NAME": name},
        )
        self.addCleanup(self.kill_workers, process)
        return process

    def kill_workers(self, process):
        for worker in psutil.Process(process.popen.pid).children() if process.popen.poll() is None else ():
            worker.kill()

    def free_port(self):
        reservation = PortReservation("0.0.0.0")
        self.addCleanup(reservation.close)
        return reservation.number

    def statuses(self, cluster):
        return {check["Type"]: check["Status"] for check in cluster.agent.call("GET", "/v1/agent/checks").values()}

    def test_failingCheck(self):
        """
        An instance gets no requests while its health check fails, and gets them again when it passes, even after one of
        its workers and its agent were killed. SIGTERM then deregisters the instance.
        """
        cluster = self.new_cluster()
        cluster.allow("shop", "web")
        blue, green = new_address(), new_address()
        exposed = new_address(blue.host)
        patient = f"--timeout-worker-healthcheck={DEADLINE_SECONDS:.0f}"
        process = self.start(cluster, "blue", blue, exposed, "--workers=2", patient)
        self.start(cluster, "green", green, None)
        upstream = cluster.service("shop", upstreams=["web"]).upstreams["web"]

        def reached():
            return {upstream.get().json()["name"] for _ in range(10)}

        self.assertEventually(reached, {"blue", "green"})
        process.wait_for("Application startup complete", times=2)
        os.kill(exposed.get("/healthz").json()["pid"], signal.SIGKILL)
        process.wait_for("Application startup complete", times=3)
        cluster.agent.process.kill()
        self.assertEqual(exposed.get("/healthz").status, 200)
        (self.directory / "blue.fails").touch()
        cluster.agent.start()
        cluster.wait_for_agent(cluster.agent)
        process.wait_for('/healthz HTTP/1.1" 500')
        self.assertEventually(reached, {"green"})
        (self.directory / "blue.fails").unlink()
        self.assertEventually(reached, {"blue", "green"})
        process.signal(signal.SIGTERM)
        process.wait()
        self.assertNotIn("blue", cluster.agent.call("GET", "/v1/agent/services"))
        self.assertNotIn("Traceback", process.output)

    @long_search
    def test_prometheus(self):
        """
        Prometheus scrapes C{/metrics} at the exposed port. Requests at that port have no verified caller despite forged
        headers, and do not use up the server's limits for connections and requests.
        """
        needs("prometheus")
        cluster, address, prometheus = self.cluster, new_address(), new_address()
        exposed = new_address(address.host)
        cluster.allow("shop", "web")
        cluster.write(Kind="service-defaults", Name="web", MaxInboundConnections=1)
        options = "--limit-max-requests=2", "--limit-concurrency=2", "--proxy-headers", "--forwarded-allow-ips=*"
        process = self.start(cluster, "blue", address, exposed, *options)
        job = {"job_name": "web", "scrape_interval": "1s", "static_configs": [{"targets": [str(exposed)]}]}
        (file := self.directory / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        flags = f"--config.file={file}", f"--storage.tsdb.path={self.directory / 'tsdb'}"
        cluster.start_program("prometheus", "prometheus", *flags, f"--web.listen-address={prometheus}")
        wait_for_instance(cluster, "web", address)
        seen = exposed.get("/healthz", FORGED).json()
        self.assertEqual((seen["caller"], seen["scheme"]), (None, "http"))
        self.assertEventuallyIn(b'"42"', lambda: prometheus.get("/api/v1/query?query=orders_total").body)
        caller = RawCaller(cluster, "shop")
        self.addCleanup(caller.close)
        with exposed.connect():
            self.assertEqual(caller.request(address, "GET /").json()["caller"], "shop")
        self.assertNotIn("has no effect", process.output)

    def test_nodeAddressAndSuccessor(self):
        """
        A server that listens at C{0.0.0.0} is checked at its node's address. When it is started again without the flags
        for exposing, its HTTP check is removed and the exposed port is closed.
        """
        cluster = self.cluster
        cluster.write(Kind="service-defaults", Name="web", Expose={"Checks": True})
        address, exposed = Address("0.0.0.0", self.free_port()), Address(cluster.agent.host, self.free_port())
        self.start(cluster, "blue", address, exposed)
        self.assertEventuallyIn(
            f"http://{exposed}/healthz: 200", lambda: str(cluster.agent.call("GET", "/v1/agent/checks"))
        )
        cluster.processes.pop(f"uvicorn at {address}").kill()
        process = self.start(cluster, "blue", address, None)
        self.assertEventually(lambda: self.statuses(cluster), {"ttl": "passing"})
        process.wait_for("Expose .* -expose-port, -expose and -check")
        self.assertRaises(ConnectionRefusedError, exposed.connect)
