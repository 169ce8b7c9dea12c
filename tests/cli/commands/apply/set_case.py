"""A cluster in memory, and the files of sets."""

import json
import shutil
from base64 import urlsafe_b64encode
from io import BytesIO
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ec import ECDSA
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from tests.connect.key_pairs import OWN, certificate
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.net.http_client.errors import TransportFailed
from txconsul.testing import MemoryCluster

ROOT = "5b0c9f6e-3d1a-4c57-9a42-7e8d6f1b2c30"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "replication": ROOT}}
PUBLIC_KEY = OWN.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
PRIVATE_KEY = OWN.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
CERTIFICATE = {"Kind": "inline-certificate", "Name": "shop", "Certificate": certificate(), "PrivateKey": PRIVATE_KEY}


def reads(prefix):
    return f'key_prefix "{prefix}" {{\n  policy = "read"\n}}\n'


def defaults(name, protocol="http", **more):
    return {"Kind": "service-defaults", "Name": name, "Protocol": protocol, **more}


def resolver(name, *subsets):
    return {"Kind": "service-resolver", "Name": name, "Subsets": {one: {"OnlyPassing": True} for one in subsets}}


def splitter(name, *subsets):
    splits = [{"Weight": 100 / len(subsets), "ServiceSubset": one} for one in subsets]
    return {"Kind": "service-splitter", "Name": name, "Splits": splits}


def intentions(name, **actions):
    sources = [{"Name": source, "Action": action} for source, action in actions.items()]
    return {"Kind": "service-intentions", "Name": name, "Sources": sources}


def rule(role):
    return {"Selector": f'value.team == "{role}"', "BindType": "role", "BindName": role}


def method(*roles, **more):
    config = {"JWTValidationPubKeys": [PUBLIC_KEY], "JWTSupportedAlgs": ["ES256"], "ClaimMappings": {"team": "team"}}
    return {"Type": "jwt", "Config": config, "BindingRules": [*map(rule, roles)], **more}


def signed_token(**claims):
    """Return a JWT that the auth methods of L{method} accept."""
    parts = [json.dumps(part).encode() for part in ({"alg": "ES256"}, claims | {"exp": 2**32, "iat": 1})]
    signed = b".".join(urlsafe_b64encode(part, padded=False) for part in parts)
    signature = b"".join(half.to_bytes(32) for half in decode_dss_signature(OWN.sign(signed, ECDSA(SHA256()))))
    return (signed + b"." + urlsafe_b64encode(signature, padded=False)).decode()


def entries(*listed):
    return {f"config/{one['Kind']}/{one['Name']}.json": one for one in listed}


def record_rule(name="shop", access="write"):
    return f' key_prefix "txconsul/sets/{name}/" {{ policy = "{access}" }} '


def is_write(request):
    return request.method in ("PUT", "DELETE")


FILES = {
    "policies/a.hcl": reads("a/"),
    "roles/ci.json": {"Policies": ["a"]},
    "auth-methods/ci.json": method("ci", "ops"),
    "config/db.json": intentions("db", web="allow"),
    "keys/colour": "blue",
}
CHANGED = {
    "policies/a.hcl": reads("b/"),
    "roles/ci.json": {"Policies": ["a"], "Description": "new"},
    "auth-methods/ci.json": method("dev", MaxTokenTTL="1h"),
    "config/db.json": intentions("db", api="allow"),
    "keys/colour": "green",
}
#: With these, fewer than half of a set's objects are deleted.
PADDING = {f"keys/padding{number}": "" for number in range(6)}


class FilesTestCase(SynchronousTestCase):
    """Makes the directories of sets."""

    def folder(self, files, name="shop"):
        """Make the directory of a set anew. A value is bytes, text, or what becomes JSON."""
        self.root = getattr(self, "root", None) or Path(self.mktemp())
        shutil.rmtree(self.root, ignore_errors=True)
        for path, data in ({"set.hcl": f'Name = "{name}"\nKeyPrefix = "shop/"\n'} | files).items():
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            text = data if isinstance(data, str | bytes) else json.dumps(data, indent=1)
            (self.root / path).write_bytes(text.encode() if isinstance(text, str) else text)
        return str(self.root)


class SetTestCase(FilesTestCase):
    """
    Runs commands at an agent in memory.

    @ivar writes: those of the last command.
    @ivar before_write: and C{after_write}: called with the number of the command's earlier writes.
    """

    def setUp(self):
        self.start(configuration={"acl": ACL})

    def start(self, agent="server1", **options):
        self.cluster = self.enterContext(MemoryCluster(**options))
        self.agent = self.cluster[agent]
        self.writes = []
        self.reconnect()

    def connect(self, settings):
        def exchange(request):
            if is_write(request):
                self.before_write(len(self.writes))
                self.writes.append(request)
            response = self.agent.ask(request.method, request.target, request.body or b"", request.headers)
            if is_write(request):
                self.after_write(len(self.writes) - 1)
            return APIResponse(response.status, response.headers, BytesIO(response.body))

        return APIClient(settings, exchange)

    def reconnect(self):
        self.before_write = self.after_write = lambda number: None

    def cut_off_after(self, writes, error=None):
        """Let one write of the next command fail, after so many others."""

        def cut(number):
            if number == writes:
                self.reconnect()
                raise error or TransportFailed("connection reset by peer")

        self.before_write = cut

    def lose_response(self, writes):
        """Let one write of the next command take effect without a response, after so many others."""
        self.cut_off_after(writes)
        self.before_write, self.after_write = self.after_write, self.before_write

    def kill_after(self, writes, files, *flags):
        """Apply a set in a run that can make only so many writes, as if it were killed then."""

        def cut(number):
            if number >= writes:
                raise TransportFailed("connection reset by peer")

        self.before_write = cut
        outcome = self.command("apply", *flags, self.folder(files))
        self.reconnect()
        return outcome

    @property
    def object_writes(self):
        """The writes of the last command, except those of records."""
        return [one for one in self.writes if not one.target.startswith("/v1/kv/txconsul/sets/")]

    def ask(self, method, path, body=b""):
        return self.agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})

    def get(self, path):
        response = self.ask("GET", path)
        return response.json() if response.status == 200 else None

    def put(self, path, body):
        response = self.ask("PUT", path, body)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def value(self, key):
        return self.ask("GET", f"kv/{key}?raw").body

    def token(self, rules):
        policy = self.put("acl/policy", {"Name": f"token-{len(self.get('acl/policies'))}", "Rules": rules})
        return self.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]

    def command(self, *words, token=ROOT):
        self.writes = []
        return invoke(*words, agent=self, environment={"CONSUL_HTTP_TOKEN": token})

    def apply(self, files, *flags, name="shop", token=ROOT, status=0):
        """Apply a set, require an exit status, and return all output."""
        outcome = self.command("apply", *flags, self.folder(files, name), token=token)
        self.assertEqual(outcome.status, status, outcome)
        return outcome.out.decode() + outcome.err

    def assertRefused(self, words, files, *flags, **options):
        """A run fails with these words, and writes nothing."""
        self.assertIn(words, self.apply(files, *flags, status=1, **options))
        self.assertEqual(self.writes, [])

    def assertSettled(self, files, **options):
        """A run with C{-prune} succeeds, and writes nothing."""
        output = self.apply(files, "-prune", **options)
        self.assertEqual(self.writes, [], output)
