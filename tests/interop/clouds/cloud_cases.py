"""
The clouds' providers against mocks. L{tests.interop.clouds.test_joining} runs this module by L{tests.real.isolation}.
Elsewhere, the tests are skipped.
"""

import json
import os
import ssl
import subprocess
import sys
from datetime import datetime
from functools import cache
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import parse_qs, urlsplit
from urllib.request import Request, urlopen

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.internet import reactor
from twisted.logger import capturedLogs
from twisted.trial.unittest import TestCase

from tests.agent.local_agent import NoNetwork, NoPrograms
from tests.real.isolation import require_isolation
from txconsul.agent.joining.discovery import CannotDiscover, Discovery

ADDRESS = "127.0.34.1"


class QuietHandler(BaseHTTPRequestHandler):
    """The base of the mocks' handlers."""

    def respond(self, status: int, body: bytes) -> None:
        """Send a response."""
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Print nothing."""


class CloudCase(TestCase):
    """A test that looks up addresses."""

    def setUp(self) -> None:
        """Skip the test where other machines could be reached."""
        require_isolation()
        network: Any = NoNetwork(reactor)
        self.find = Discovery(network, NoPrograms().start).find

    def serve(self, server: HTTPServer) -> int:
        """Run a server until the test ends. @return: its port."""
        thread = Thread(target=server.serve_forever)
        thread.start()
        self.addCleanup(server.server_close)
        self.addCleanup(thread.join)
        self.addCleanup(server.shutdown)
        return server.server_port

    async def why(self, entry: str) -> str:
        """Return why there are no addresses."""
        try:
            found = await self.find(entry)
        except CannotDiscover as error:
            return str(error)
        raise AssertionError(f"found {found}")


@cache
def mock() -> tuple[str, Any]:
    """Moto's AWS and a client of its EC2, for all tests of the process: to make them takes longer than most tests."""
    from botocore.session import Session
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ADDRESS, 0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    endpoint = f"http://{host}:{port}"
    keys = {"aws_access_key_id": "a", "aws_secret_access_key": "b", "region_name": "eu-west-1"}
    return endpoint, Session().create_client("ec2", endpoint_url=endpoint, **keys)


class AwsTests(CloudCase):
    """C{provider=aws} and moto's AWS."""

    def setUp(self) -> None:
        """The mock has two instances with the tag, one that is stopped, and one with another tag."""
        super().setUp()
        endpoint, self.ec2 = mock()
        reset = Request(f"{endpoint}/moto-api/reset", method="POST")
        self.addCleanup(lambda: urlopen(reset).close())  # the mock's state is global
        self.keys = "region=eu-west-1 access_key_id=a secret_access_key=b"
        self.entry = f"provider=aws endpoint={endpoint} tag_key=consul"
        self.instances = []
        for value in ("server", "server", "server", "client"):
            tags = [{"ResourceType": "instance", "Tags": [{"Key": "consul", "Value": value}]}]
            made = self.ec2.run_instances(ImageId="ami-12345678", MinCount=1, MaxCount=1, TagSpecifications=tags)
            self.instances.append(made["Instances"][0])
        self.ec2.stop_instances(InstanceIds=[self.instances[2]["InstanceId"]])

    async def test_instances(self) -> None:
        """
        The lookup returns the private addresses of the running instances with the tag, or their public ones on request.
        """
        entry = f"{self.entry} {self.keys} tag_value=server"
        private = [one["PrivateIpAddress"] for one in self.instances]
        self.assertEqual(sorted(await self.find(entry)), sorted(private[:2]))
        self.assertEqual(await self.find(f"{self.entry} {self.keys} tag_value=client"), private[3:])
        self.assertEqual(await self.find(f"{self.entry} {self.keys} tag_value=other"), [])
        described = self.ec2.describe_instances(InstanceIds=[one["InstanceId"] for one in self.instances[:2]])
        public = [one["PublicIpAddress"] for part in described["Reservations"] for one in part["Instances"]]
        self.assertEqual(sorted(await self.find(f"{entry} addr_type=public_v4")), sorted(public))

    def test_cluster(self) -> None:
        """Three servers that know only the tag become one cluster."""
        vpc = self.ec2.create_vpc(CidrBlock="127.0.34.0/24")["Vpc"]["VpcId"]
        subnet = self.ec2.create_subnet(VpcId=vpc, CidrBlock="127.0.34.0/24")["Subnet"]["SubnetId"]
        tags = [{"ResourceType": "instance", "Tags": [{"Key": "consul", "Value": "cluster"}]}]
        addresses = [f"127.0.34.{number}" for number in (11, 12, 13)]
        program = [sys.executable, "-m", "txconsul"]
        for address in addresses:
            placed = {"SubnetId": subnet, "PrivateIpAddress": address, "TagSpecifications": tags}
            self.ec2.run_instances(ImageId="ami-12345678", MinCount=1, MaxCount=1, **placed)
        for address in addresses:
            where = [f"-bind={address}", f"-client={address}", f"-node={address}", f"-data-dir={self.mktemp()}"]
            join = f"-retry-join={self.entry} {self.keys} tag_value=cluster"
            agent = subprocess.Popen(
                [*program, "agent", "-server", "-bootstrap-expect=3", *where, join], stdout=subprocess.DEVNULL
            )
            self.addCleanup(agent.wait)
            self.addCleanup(agent.terminate)
        at = f"-http-addr={addresses[0]}:8500"
        # Each attempt waits for a leader for some seconds.
        written = any(subprocess.run([*program, "kv", "put", at, "a", "b"]).returncode == 0 for _ in range(200))
        self.assertTrue(written)
        listed = subprocess.run([*program, "operator", "raft", "list-peers", at], capture_output=True, text=True)
        self.assertEqual(sorted(line.split()[0] for line in listed.stdout.splitlines()[1:]), addresses)

    async def test_environment(self) -> None:
        """Region and credentials can come from AWS's variables and files."""
        os.makedirs(os.path.expanduser("~/.aws"), exist_ok=True)
        path = os.path.expanduser("~/.aws/credentials")
        self.assertIn("region is missing", await self.why(self.entry))
        self.patch(os, "environ", {**os.environ, "AWS_REGION": "eu-west-1"})
        self.assertIn("no credentials: set access_key_id", await self.why(self.entry))
        with open(path, "w") as file:
            file.write("[default]\naws_access_key_id = a\naws_secret_access_key = b\n")
        self.addCleanup(os.remove, path)
        self.assertEqual(len(await self.find(f"{self.entry} tag_value=server")), 2)

    async def test_refused(self) -> None:
        """
        An invalid C{instance_role}, a missing C{tag_key} and an endpoint without a scheme each give an error that names
        the setting.
        """
        for more, why in (("region=x instance_role=perhaps", "instance_role must be true or false, not perhaps"),):
            self.assertEqual(await self.why(f"{self.entry} {more}"), f"discover-aws: {why}")
        self.assertEqual(await self.why("provider=aws region=x"), "discover-aws: tag_key is missing")
        why = await self.why(f"provider=aws tag_key=x endpoint={ADDRESS}")
        self.assertEqual(why, f"discover-aws: endpoint {ADDRESS} must begin with https:// or http://")

    async def test_fallBack(self) -> None:
        """An unknown type of address or service is replaced by the default, with a warning."""
        with capturedLogs() as events:
            addresses = await self.find(f"{self.entry} {self.keys} tag_value=client addr_type=v4 service=s3")
        self.assertEqual(addresses, [self.instances[3]["PrivateIpAddress"]])
        self.assertEqual([event["value"] for event in events if "choices" in event], ["s3", "v4"])

    async def test_ownRegion(self) -> None:
        """With C{instance_role=true}, and only then, a missing region is that of the instance or the task."""
        from botocore.session import Session

        bodies = {
            "/latest/api/token": b"a-token",
            "/latest/meta-data/placement/availability-zone/": b"eu-west-1-dub-1a",
            "/v4/task": b'{"TaskARN": "arn:aws:ecs:eu-west-1:1:task/cluster/1"}',
        }
        paths: list[str] = []

        class Metadata(QuietHandler):
            """A mock of both metadata services."""

            def do_GET(self) -> None:
                """Respond to a request."""
                paths.append(self.path)
                self.respond(200 if self.path in bodies else 404, bodies.get(self.path, b""))

            do_PUT = do_GET

        url = f"http://{ADDRESS}:{self.serve(HTTPServer((ADDRESS, 0), Metadata))}"
        mocked = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": url, "AWS_EC2_METADATA_DISABLED": "false"}
        self.patch(os, "environ", {**os.environ, **mocked})
        self.assertEqual(Session().get_config_variable("ec2_metadata_service_endpoint"), url)
        entry = f"{self.entry} access_key_id=a secret_access_key=b tag_value=server"
        self.assertIn("or instance_role=true for that of this machine", await self.why(entry))
        self.assertEqual(paths, [])
        self.assertEqual(len(await self.find(f"{entry} instance_role=true")), 2)
        del bodies["/latest/meta-data/placement/availability-zone/"]
        self.assertIn("the instance's metadata has none", await self.why(f"{entry} instance_role=true"))
        os.environ["ECS_CONTAINER_METADATA_URI_V4"] = f"{url}/v4"
        self.assertEqual(len(await self.find(f"{entry} instance_role=true")), 2)
        bodies["/v4/task"] = b"{}"
        self.assertIn("no valid TaskARN", await self.why(f"{entry} instance_role=true"))

    async def test_metadataIsNotAsked(self) -> None:
        """Only with C{instance_role=true}, a source of credentials is used that asks a metadata address."""
        from botocore.credentials import ContainerProvider, InstanceMetadataProvider

        asked: list[object] = []
        for source in (ContainerProvider, InstanceMetadataProvider):
            self.patch(source, "load", lambda source: asked.append(source))
        self.patch(os, "environ", {**os.environ, "AWS_DEFAULTS_MODE": "auto"})
        self.assertIn("or instance_role=true for the role", await self.why(f"{self.entry} region=eu-west-1"))
        self.assertEqual(asked, [])
        why = await self.why(f"{self.entry} region=eu-west-1 instance_role=true")
        self.assertIn("instance_role=true is set, but this instance or task has no role", why)
        self.assertEqual(len(asked), 2)


class EcsTests(CloudCase):
    """C{service=ecs}."""

    async def test_tasks(self) -> None:
        """
        The lookup returns the addresses of the ECS tasks with the tag, and has 150 tasks described in batches of at
        most 100.
        """
        from txconsul.agent.joining import aws

        described: list[list[str]] = []

        class Pages:
            """Two pages of a list."""

            def __init__(self, key: str) -> None:
                self.key = key

            def paginate(self, **parameters: Any) -> Any:
                """Return 150 tasks, or one cluster."""
                if self.key == "list_clusters":
                    return [{"clusterArns": ["one"]}]
                return [{"taskArns": [f"t{n}" for n in part]} for part in (range(90), range(90, 150))]

        class Ecs:
            """An API with one matching task in ten."""

            get_paginator = Pages

            def close(self) -> None:
                """Nothing is open."""

            def describe_tasks(self, cluster: str, tasks: list[str], include: list[str]) -> Any:
                """Describe some tasks."""
                described.append(tasks)
                return {
                    "tasks": [
                        {
                            "tags": [{"key": "consul", "value": "server" if name.endswith("0") else "client"}],
                            "desiredStatus": "RUNNING",
                            "attachments": [
                                {"type": "ServiceConnect"},
                                {"details": [{"value": "x"}, {"name": "privateIPv4Address"}]},
                                {"details": [{"name": "privateIPv4Address", "value": f"10.0.0.{name[1:]}"}]},
                            ],
                        }
                        for name in tasks
                    ]
                }

        self.patch(aws, "_client", lambda session, service, settings: Ecs())
        found = await self.find("provider=aws service=ecs addr_type=public_v4 tag_key=consul tag_value=server")
        self.assertEqual(found, [f"10.0.0.{number}" for number in range(0, 150, 10)])
        self.assertEqual([len(tasks) for tasks in described], [100, 50])


def pod(address: str, ready: str = "True", phase: str = "Running", port: str = "") -> dict[str, Any]:
    """A pod as the API describes it."""

    return {
        "metadata": {"annotations": {"consul.hashicorp.com/auto-join-port": port} if port else None},
        "spec": {"containers": [{"ports": [{"name": "serf", "containerPort": 8301, "hostPort": 9301}]}]},
        "status": {
            "phase": phase,
            "podIP": address,
            "hostIP": "10.1.0.1",
            "conditions": [{"type": "Ready", "status": ready}],
        },
    }


def write_old_certificates(path: str) -> None:
    """Write a CA, and a certificate with its key to C{PATH.server}. Neither has a key identifier."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", "server")}
    extensions = {
        "ca": x509.BasicConstraints(ca=True, path_length=None),
        "server": x509.SubjectAlternativeName([x509.IPAddress(ip_address(ADDRESS))]),
    }
    pems = {}
    for name, key in keys.items():
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={text}") for text in ("ca", name))
        builder = x509.CertificateBuilder(
            issuer, subject, key.public_key(), 1, datetime(2020, 1, 1), datetime(2120, 1, 1)
        )
        pems[name] = (
            builder.add_extension(extensions[name], False).sign(keys["ca"], SHA256()).public_bytes(Encoding.PEM)
        )
    Path(path).write_bytes(pems["ca"])
    key_pem = keys["server"].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    Path(f"{path}.server").write_bytes(pems["server"] + key_pem)


class KubernetesTests(CloudCase):
    """C{provider=k8s} and a small API server."""

    def setUp(self) -> None:
        """Start the server, and write a kubeconfig for it."""
        super().setUp()
        self.asked: list[tuple[str, dict[str, list[str]], str | None]] = []
        self.pods = [pod("10.0.0.1"), pod("10.0.0.2", ready="False"), pod("10.0.0.3", phase="Pending"), pod("")]
        self.refusal: dict[str, Any] = {"kind": "Status", "message": 'pods is forbidden: User "x" cannot list'}
        case = self

        class Handler(QuietHandler):
            """Lists the pods of one namespace."""

            def do_GET(self) -> None:
                """Answer a request."""
                url = urlsplit(self.path)
                case.asked.append((url.path, parse_qs(url.query), self.headers["Authorization"]))
                known = url.path == "/api/v1/namespaces/consul/pods"
                listed = {"kind": "PodList", "apiVersion": "v1", "items": case.pods}
                body = json.dumps(listed if known else case.refusal).encode()
                self.respond(200 if known else 403, body)

        self.handler = Handler
        self.path = os.path.abspath(self.mktemp())
        self.write({"token": "secret"}, self.serve(HTTPServer((ADDRESS, 0), Handler)))

    def write(self, user: dict[str, Any], port: int, **cluster: Any) -> None:
        """Write the kubeconfig. JSON is YAML too."""
        with open(self.path, "w") as file:
            json.dump(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "c",
                    "clusters": [{"name": "k", "cluster": {"server": f"http://{ADDRESS}:{port}", **cluster}}],
                    "users": [{"name": "u", "user": user}],
                    "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
                },
                file,
            )

    async def test_pods(self) -> None:
        """The lookup returns the addresses of ready pods, and sends the namespace, the label selector and the token."""
        entry = f'provider=k8s kubeconfig={self.path} namespace=consul label_selector="app=consul,component=server"'
        self.assertEqual(await self.find(entry), ["10.0.0.1"])
        path, query, token = self.asked[0]
        self.assertEqual(path, "/api/v1/namespaces/consul/pods")
        self.assertEqual(query["labelSelector"], ["app=consul,component=server"])
        self.assertEqual(token, "Bearer secret")

    async def test_withoutKeyIdentifier(self) -> None:
        """A certificate without a key identifier is accepted despite Python's strict defaults, and verified."""
        from urllib3 import connection
        from urllib3.util import ssl_

        create = ssl_.create_urllib3_context

        def strict(*arguments: Any, **keywords: Any) -> ssl.SSLContext:
            context = create(*arguments, **keywords)
            context.verify_flags |= ssl.VERIFY_X509_STRICT
            return context

        for module in (ssl_, connection):
            self.patch(module, "create_urllib3_context", strict)
        own, other = self.mktemp(), self.mktemp()
        for path in (own, other):
            write_old_certificates(path)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{own}.server")
        server = HTTPServer((ADDRESS, 0), self.handler)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        port = self.serve(server)
        entry = f"provider=k8s kubeconfig={self.path} namespace=consul"
        cluster = {"server": f"https://{ADDRESS}:{port}", "certificate-authority": os.path.abspath(own)}
        self.write({}, port, **cluster)
        self.assertEqual(await self.find(entry), ["10.0.0.1"])
        for wrong in ({"certificate-authority": os.path.abspath(other)}, {"tls-server-name": "other"}):
            self.write({}, port, **(cluster | wrong))
            self.assertIn("CERTIFICATE_VERIFY_FAILED", await self.why(entry))
        self.write({}, port, server=cluster["server"], **{"insecure-skip-tls-verify": True})
        self.assertEqual(await self.find(entry), ["10.0.0.1"])

    async def test_ports(self) -> None:
        """
        A pod's annotation selects its port by name or number. With C{host_network=true}, the host's address and port
        are used.
        """
        self.pods = [pod("10.0.0.1", port="serf"), pod("fd00::1", port="7"), pod("10.0.0.2", port="unknown")]
        entry = f"provider=k8s kubeconfig={self.path} namespace=consul"
        self.assertEqual(await self.find(entry), ["10.0.0.1:8301", "[fd00::1]:7"])
        self.assertEqual(await self.find(f"{entry} host_network=true"), ["10.1.0.1:9301", "10.1.0.1:7"])

    async def test_refused(self) -> None:
        """Errors name the cause."""
        entry = f"provider=k8s kubeconfig={self.path}"
        self.assertEqual(await self.why(entry), f"discover-k8s: error listing pods: {self.refusal['message']}")
        self.refusal = {}
        self.assertEqual(await self.why(entry), "discover-k8s: error listing pods: 403 Forbidden")
        self.assertIn("host_network must be true or false, not x", await self.why(f"{entry} host_network=x"))
        self.assertIn("error loading kubeconfig /no/such", await self.why("provider=k8s kubeconfig=/no/such"))
        self.assertIn("error loading in-cluster config", await self.why("provider=k8s"))
        self.write({}, 1)
        self.assertIn("error listing pods: HTTPConnection(host='127.0.34.1', port=1): Failed", await self.why(entry))
        self.write({"auth-provider": {"name": "gcp"}}, 1)
        self.assertIn("auth-provider gcp of the kubeconfig is not supported", await self.why(entry))
        with open(self.path, "w") as file:
            file.write("a: [\n")
        self.assertIn(f"{self.path} is not valid YAML in line 2", await self.why(entry))
