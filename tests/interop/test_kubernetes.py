"""
A real API server of Kubernetes: the objects of C{contrib/}, agents that find each other by their pods, and logins with
the tokens of service accounts. Pods have no processes here; their status is written as a kubelet would.
"""

import json
import shutil
import ssl
from importlib.util import find_spec
from typing import Any
from unittest import SkipTest
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests import long_search
from tests.interop.discovering import DiscoveryTestCase
from tests.real.process import DEADLINE_SECONDS, ROOT, until

PROGRAMS = ("etcd", "kube-apiserver")
NAMESPACE = "shop"
ADMINISTRATOR = "a-secret"


class KubernetesTests(DiscoveryTestCase):
    """An agent that controls access, and an API server. @ivar url: the address of the API server."""

    def setUp(self) -> None:
        for program in PROGRAMS:
            if shutil.which(program) is None:
                raise SkipTest(f"{program} is not installed: script/conda-packages")
        if find_spec("kubernetes") is None:
            raise SkipTest("kubernetes is not installed")
        super().setUp()
        self._start()
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}})

    def more_configuration(self) -> dict[str, Any]:
        """Requests without a token may do everything; the token of a login may not."""
        token = "11111111-1111-1111-1111-111111111111"
        return {"acl": {"enabled": True, "tokens": {"initial_management": token, "default": token}}}

    def _start(self) -> None:
        """Start the API server, which makes a certificate, with its database."""
        (clients, clients_port), (peers, peers_port), (host, port) = [self.own_address() for _ in range(3)]
        database, peer = f"http://{clients}:{clients_port}", f"http://{peers}:{peers_port}"
        self.run_program(
            *("etcd", f"--data-dir={self.directory}/etcd", "--unsafe-no-fsync"),
            *(f"--listen-client-urls={database}", f"--advertise-client-urls={database}"),
            *(
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster=default={peer}",
            ),
        )
        key = ec.generate_private_key(ec.SECP256R1())
        (self.directory / "key").write_bytes(
            key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        )
        (self.directory / "tokens").write_text(f"{ADMINISTRATOR},administrator,1,system:masters\n")
        self.url = f"https://{host}:{port}"
        server = self.run_program(
            *("kube-apiserver", f"--etcd-servers={database}", f"--cert-dir={self.directory}"),
            *(f"--bind-address={host}", f"--advertise-address={host}", f"--secure-port={port}"),
            *("--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24"),
            *("--authorization-mode=RBAC", f"--token-auth-file={self.directory}/tokens"),
            *("--service-account-issuer=https://kubernetes", f"--service-account-key-file={self.directory}/key"),
            f"--service-account-signing-key-file={self.directory}/key",
            # It waits for a controller that makes an account for each namespace.
            "--disable-admission-plugins=ServiceAccount",
        )
        self.authority = self.directory / "apiserver.crt"
        server.wait_for("Serving securely on")
        until(lambda: self.kubernetes("GET", "/readyz", text=True), lambda: server.output)

    def kubernetes(self, method: str, path: str, document: Any = None, text: bool = False) -> Any:
        """Ask the API server as its administrator. A warning is an error."""
        headers = {"Authorization": f"Bearer {ADMINISTRATOR}", "Content-Type": "application/json"}
        if method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        body = None if document is None else json.dumps(document).encode()
        request = Request(self.url + path, body, headers, method=method)
        trusting = ssl.create_default_context(cafile=str(self.authority))
        try:
            with urlopen(request, timeout=DEADLINE_SECONDS, context=trusting) as answer:
                self.assertEqual(answer.headers.get_all("Warning") or [], [])
                return answer.read() if text else json.load(answer)
        except HTTPError as error:
            raise OSError(error.read().decode()) from None

    def create(self, described: dict[str, Any]) -> None:
        """Create an object."""
        group, kind = described["apiVersion"], described["kind"]
        place = f"/apis/{group}" if "/" in group else f"/api/{group}"
        if kind != "Namespace" and not kind.startswith("Cluster"):
            place += f"/namespaces/{NAMESPACE}"
        self.kubernetes("POST", f"{place}/{kind.lower()}s?fieldValidation=Strict", described)

    def account(self, name: str) -> None:
        """Create a service account."""
        self.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}})

    def token_of(self, account: str) -> str:
        """Return a token of a service account."""
        wanted = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
        path = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/{account}/token"
        token: str = self.kubernetes("POST", path, wanted)["status"]["token"]
        return token

    def kubeconfig(self, token: str) -> str:
        """Write a configuration for clients, and return its path."""
        written = {
            "current-context": "c",
            "clusters": [{"name": "k", "cluster": {"server": self.url, "certificate-authority": str(self.authority)}}],
            "users": [{"name": "u", "user": {"token": token}}],
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        }
        path = self.directory / "kubeconfig"
        path.write_text(json.dumps(written))
        return str(path)

    @long_search
    def test_join(self) -> None:
        """
        The servers' pods are allowed where pods must be restricted. An agent whose service account may list pods finds
        a server among them.
        """
        described = objects("kubernetes.yaml")
        for each in described:
            self.create(each)
        # A pod as the controller makes it, but without a claim for the volume.
        template = described[-1]["spec"]["template"]
        metadata = {**template["metadata"], "name": "server"}
        spec = {**template["spec"], "volumes": [*template["spec"]["volumes"], {"name": "data", "emptyDir": {}}]}
        self.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        status = {"phase": "Running", "podIP": self.bind_host, "podIPs": [{"ip": self.bind_host}]}
        self.kubernetes("PATCH", f"/api/v1/namespaces/{NAMESPACE}/pods/server/status", {"status": status})

        self.account("agent")
        entry = f"provider=k8s kubeconfig={self.kubeconfig(self.token_of('agent'))} namespace={NAMESPACE}"
        agent = self.run_agent(
            *(f"-bind={self.own_address()[0]}", f"-data-dir={self.directory}/client", "-node=two"),
            f'-retry-join={entry} label_selector="app=txconsul"',
        )
        agent.wait_for(f'User "system:serviceaccount:{NAMESPACE}:agent" cannot list resource "pods"')
        rights = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "list-pods"}}
        rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]
        self.create({**rights, "kind": "Role", "rules": rules})
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "list-pods"}
        subjects = [{"kind": "ServiceAccount", "name": "agent"}]
        self.create({**rights, "kind": "RoleBinding", "roleRef": role, "subjects": subjects})
        agent.wait_for("Joined the LAN by 1 agents")

    def test_login(self) -> None:
        """A service account's token is exchanged for a token of ours. The method has the rights that it needs."""
        for described in objects("kubernetes-login.yaml"):
            self.create(described)
        reviewer = self.token_of("txconsul-login")
        config = {"Host": self.url, "CACert": self.authority.read_text(), "ServiceAccountJWT": reviewer}
        self.api("PUT", "/v1/acl/auth-method", {"Name": "k", "Type": "kubernetes", "Config": config})
        rule = {"AuthMethod": "k", "BindType": "service", "BindName": "${serviceaccount.name}"}
        self.api("PUT", "/v1/acl/binding-rule", {**rule, "Selector": f"serviceaccount.namespace == {NAMESPACE}"})

        self.account("web")
        shown = self.token_of("web")
        token = self.api("POST", "/v1/acl/login", {"AuthMethod": "k", "BearerToken": shown})
        self.assertEqual(token["ServiceIdentities"], [{"ServiceName": "web"}])
        wrong = {"AuthMethod": "k", "BearerToken": shown[:-9]}
        error = self.assertRaises(HTTPError, self.api, "POST", "/v1/acl/login", wrong)
        self.assertIn("lookup failed: invalid bearer token", error.read().decode())


def objects(name: str) -> list[dict[str, Any]]:
    """The objects of a file in C{contrib/}, moved to L{NAMESPACE} as its comment says."""
    import yaml

    text = (ROOT / "contrib" / name).read_text()
    return list(yaml.safe_load_all(text.replace("namespace: default", f"namespace: {NAMESPACE}")))
