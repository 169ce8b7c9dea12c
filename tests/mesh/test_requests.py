"""The adapter for requests as a caller in the mesh."""

import os
import ssl
from unittest import mock

import requests

from tests.mesh.harness import MeshTestCase, Response, certificate_files, new_address
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.mesh import ssl_contexts
from txconsul.client.web.requests import ConsulAdapter

DB = "http://db.service.consul/"


class RequestsTests(MeshTestCase):
    def session(self):
        address, token = str(self.cluster.agent.http), self.cluster.token("shop")
        adapter = ConsulAdapter(source="shop", make_client=lambda: Client(address, token=token, environment={}))
        http = requests.Session()
        self.addCleanup(http.close)
        for scheme in "http://", "https://":
            http.mount(scheme, adapter)
        return lambda url=DB, **more: http.get(url, timeout=DEADLINE_SECONDS, **more)

    def register(self, name, address):
        self.cluster.register({"Name": name, **address.fields(), "Connect": {"Native": True}})
        self.assertEventually(lambda: len(self.cluster.agent.call("GET", f"/v1/health/connect/{name}?passing")), 1)

    def native(self, name, files=None):
        """Start and register a server that needs a certificate of the mesh. Its own is the service's, or in files."""
        context, get = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), self.cluster.agent.call
        context.verify_mode = ssl.CERT_REQUIRED
        roots = get("GET", "/v1/agent/connect/ca/roots")["Roots"]
        context.load_verify_locations(cadata="\n".join(root["RootCert"] for root in roots))
        leaf, path = get("GET", f"/v1/agent/connect/ca/leaf/{name}"), self.directory / f"{name}.pem"
        path.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        context.load_cert_chain(*(files["cert_file"], files["key_file"]) if files else [path])
        application = self.cluster.application(name, context)
        self.register(name, application.address)
        return application

    def test_envoy(self):
        """Envoy sees the caller's service, and the response has the URL as it was written."""
        self.cluster.allow("shop", "db")
        self.cluster.service("db", "http")
        get = self.session()
        self.assertEventually(lambda: get().status_code, 200)
        self.assertIn("/svc/shop", get().json()["headers"]["x-forwarded-client-cert"])
        self.assertEqual(get().url, DB)

    def test_otherService(self):
        """
        A request for C{bank} fails with an C{SSLError} and is not sent when C{db} answers at its address, even after a
        successful request to C{db} there.
        """
        db, get = self.native("db"), self.session()
        self.register("bank", db.address)
        get()
        error = self.assertRaises(requests.exceptions.SSLError, get, "http://bank.service.consul/", verify=False)
        self.assertIn("/svc/db answers instead of /ns/default/dc/dc1/svc/bank", str(error))
        self.assertEqual(len(db.requests), 1)

    def test_otherRoots(self):
        """
        A certificate from a CA outside the mesh is refused, even if C{REQUESTS_CA_BUNDLE} or C{verify} names that CA,
        or C{verify} is false.
        """
        files = certificate_files("db.service.consul")
        self.native("db", files)
        get = self.session()
        self.enterContext(mock.patch.dict(os.environ, REQUESTS_CA_BUNDLE=files["ca_file"]))
        for verify in None, files["ca_file"], False:
            error = self.assertRaises(requests.exceptions.SSLError, get, verify=verify)
            self.assertIn("CERTIFICATE_VERIFY_FAILED", str(error))

    def test_contextIsUnchanged(self):
        """
        Requests succeed with any C{cert} or C{verify} argument, and these arguments neither turn off verification in
        the adapter's TLS context nor add CA certificates to it.
        """
        files, contexts, make = certificate_files("shop"), [], ssl_contexts.MeshDestination.context
        self.patch(ssl_contexts.MeshDestination, "context", lambda one: contexts.append(make(one)) or contexts[-1])
        self.native("db").respond = lambda request: Response(200, {"connection": "close"})
        get = self.session()
        for settings in {}, {"cert": (files["cert_file"], files["key_file"])}, {"verify": "missing"}, {"verify": False}:
            self.assertEqual(get(**settings).status_code, 200)
        (context,) = contexts
        self.assertEqual(context.verify_mode, ssl.CERT_REQUIRED)
        self.assertEqual(context.get_ca_certs(), [])

    def test_proxies(self):
        """
        The adapter ignores HTTP proxies from arguments and the environment, also after redirects to C{https} and
        C{http}. The final URL still has the service's name.
        """
        places = {"/": "https://db.service.consul/secure", "/secure": f"{DB}plain", "/plain": "/last"}
        self.native("db").respond = lambda one: Response(
            302, {"location": places[one.path]} if one.path in places else {}
        )
        proxy = f"http://{new_address()}"
        self.enterContext(mock.patch.dict(os.environ, http_proxy=proxy, https_proxy=proxy, no_proxy="other"))
        self.assertEqual(self.session()(proxies={"all": proxy}).url, f"{DB}last")

    def test_otherNames(self):
        """
        A name under C{.consul} that is no service in the mesh raises C{ConnectionError} instead of going to the HTTP
        proxy, also as the target of a redirect.
        """
        self.native("db").respond = lambda request: Response(302, {"location": "http://db.query.consul/"})
        get, proxies = self.session(), {"all": f"http://{new_address()}"}
        for url in DB, "https://a.node.consul/", "http://db.service.far.peer.CONSUL./", "http://db.query.%63onsul/":
            error = self.assertRaises(requests.ConnectionError, get, url, proxies=proxies)
            self.assertIn("is not the name of a service in the mesh", str(error))
