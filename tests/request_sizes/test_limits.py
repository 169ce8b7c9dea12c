"""What users send is within the limits, and each limit has a clear refusal."""

import base64
import json
from urllib.parse import quote

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.request_sizes.measuring import ROOT, RPC, Agents, Case
from txconsul.api.rpc import large_requests
from txconsul.api.rpc.config_entry_bodies import CHANGE
from txconsul.api.rpc.large_requests import ITEMS_MAX, LARGE, check_large, find_token, is_small, needs_administration
from txconsul.api.rpc.methods import SERVED
from txconsul.basics.steps import finish
from txconsul.records.codec.gomsgpack import BadMessage, pack
from txconsul.rpc.call import request

TOO_LARGE_FOR_TOKEN = "A request of this size needs a permission to write."


def registration(checks: int) -> dict:
    """A node with many checks."""
    return {"Node": "many", "Address": "a", "Checks": [{"Name": f"c{number}"} for number in range(checks)]}


@slow
class HTTPTests(SynchronousTestCase):
    """Requests go to a client agent, so that they must be within the limits of RPC, too."""

    def setUp(self) -> None:
        self.agents = Agents(lambda: 0.0)
        self.addCleanup(self.agents.close)

    def check(self, status: int, text: str, method: str, target: str, body=b"", token=ROOT, **headers) -> None:
        """A request has this status, and this text in its response."""
        response = self.agents.client.ask(method, f"/v1/{target}", body, {"X-Consul-Token": token, **headers})
        self.assertEqual(response.status, status, response.text[:300])
        self.assertIn(text, response.text)

    def test_largeRequests(self) -> None:
        """
        Large but legitimate requests are not refused for their size: a 512 KiB value, a full transaction, a node with
        700 checks, 1,000 intentions, and a long policy, filter, header and login token.
        """
        limited = self.agents.tokens["limited"]
        self.check(200, "true", "PUT", "kv/shop/large", bytes(range(256)) * 2048, limited)
        value = base64.b64encode(bytes(2900)).decode()
        ops = [{"KV": {"Verb": "set", "Key": f"shop/{number}", "Value": value}} for number in range(128)]
        self.check(200, "shop/127", "PUT", "txn", ops, limited)
        self.check(200, "true", "PUT", "catalog/register", registration(700), limited)
        sources = [{"Name": f"s{number}", "Action": "allow"} for number in range(1000)]
        entry = {"Kind": "service-intentions", "Name": "web-large", "Sources": sources}
        self.check(200, "true", "PUT", "config", entry, limited)
        self.check(200, "", "PUT", "acl/policy", {"Name": "long", "Rules": f"# {'a' * 500_000}\n"}, limited)
        names = " or ".join(f'Node == "n{number}"' for number in range(450))
        self.check(200, '"one"', "GET", f"catalog/nodes?filter={quote(names + ' or Node == one')}", token="")
        self.check(200, "", "GET", "status/leader", token="", Cookie="a" * 500_000, Authorization="a" * 30_000)
        self.check(500, "", "POST", "acl/login", {"AuthMethod": "method", "BearerToken": "a" * 100_000}, "")

    def test_forwarded(self) -> None:
        """
        A follower forwards an RPC request of 1.5 MB to the leader if its token may write, and refuses it for its size
        without a token.
        """
        cluster = self.agents.cluster
        follower = cluster.add()
        follower.configuration.pop("bootstrap_expect", None)
        follower.start()
        cluster.advance(30)
        body = pack({"Datacenter": "dc1", "Node": "n", "Address": "a", "Other": "a" * 1_500_000, "Token": "$"})
        self.agents.server = follower
        for token, outcome in (("limited", b"Error\xa0"), ("none", b"request of this size")):
            case = Case(
                *("", "", "", (), RPC),
                lambda _, secret: b"\0" + request(1, "Catalog.Register", body.replace(pack("$"), pack(secret))),
                lambda reply: reply.decode("latin-1"),
            )
            self.assertIn(outcome.decode("latin-1"), self.agents.measure(case, 0, token).outcome)

    def test_largestRPC(self) -> None:
        """
        An RPC registration with more than C{ITEMS_MAX} items is refused for its size with a service's token, but
        validated with the C{limited} token. A config entry of 5 MiB needs an administrator's permission, and one of 3
        MiB does not.
        """
        meta = {f"k{number}": "" for number in range(ITEMS_MAX + 1)}

        def send(_, secret):
            return b"\0" + request(1, "Catalog.Register", pack({"NodeMeta": meta, "Token": secret}))

        case = Case("", "", "", (), RPC, send, lambda reply: reply.decode("latin-1"))
        self.assertIn(TOO_LARGE_FOR_TOKEN, self.agents.measure(case, 0, "service").outcome)
        self.assertIn("Must provide node", self.agents.measure(case, 0, "limited").outcome)
        for text, expected in ("a" * (3 << 20), False), ("a" * (5 << 20), True):
            body = pack(pack("service-defaults") + pack({"Entry": {"Name": text}}))
            self.assertEqual(needs_administration(CHANGE, body), expected)

    def test_largeReads(self) -> None:
        """The longest transaction of reads needs no permission to write, with all fields that a result has."""
        for op in (
            {"Service": {"Verb": "get", "Node": "one", "Service": {"ID": "web", "Service": "web"}}},
            {"Check": {"Verb": "get", "Check": {"Node": "one", "CheckID": "web"}}},
        ):
            ((kind, fields),) = op.items()
            (result,) = json.loads(self.agents.client.ask("PUT", "/v1/txn", [op]).body)["Results"]
            shown = {name: value for name, value in result[kind].items() if not isinstance(value, dict)}
            self.check(200, "web", "PUT", "txn", [{kind: {**fields, kind: shown}}] * 128, "")

    def test_permissionFirst(self) -> None:
        """
        A large body is refused with status 403 before it is decoded if its token is missing or unknown. A smaller body,
        or one with a token that may write, is decoded, so its unknown field gives status 400.
        """
        body = json.dumps({**registration(700), "Unknown": 1})
        self.check(403, TOO_LARGE_FOR_TOKEN, "PUT", "catalog/register", body, "")
        self.check(403, "ACL not found", "PUT", "catalog/register", body, "unknown")
        self.check(400, "unknown field", "PUT", "catalog/register", body, self.agents.tokens["limited"])
        self.check(400, "unknown field", "PUT", "catalog/register", {**registration(600), "Unknown": 1}, "")
        self.check(403, TOO_LARGE_FOR_TOKEN, "PUT", "%63onfig", body, "")

    def test_largestBodies(self) -> None:
        """
        A config entry with 4,000 objects is decoded for a service's token, but one with 6,000 is refused for its size.
        With the management token, the larger one is decoded too.
        """
        identity = {"ServiceIdentities": [{"ServiceName": "web"}]}
        token = json.loads(self.agents.server.ask("PUT", "/v1/acl/token", identity, {"X-Consul-Token": ROOT}).body)
        self.check(400, "kind", "PUT", "config", {"Sources": [{}] * 4000}, token["SecretID"])
        self.check(403, TOO_LARGE_FOR_TOKEN, "PUT", "config", {"Sources": [{}] * 6000}, token["SecretID"])
        self.check(400, "kind", "PUT", "config", {"Sources": [{}] * 6000})

    def test_archives(self) -> None:
        """
        A snapshot upload of 2 MiB without a token is refused for its size, over HTTP and over RPC. With the management
        token, it gets as far as the error about its content.
        """
        self.check(403, TOO_LARGE_FOR_TOKEN, "PUT", "snapshot", bytes(2 << 20), "")
        self.check(500, "snapshot", "PUT", "snapshot", bytes(2 << 20))
        start = b"\5" + pack({"Datacenter": "dc1", "Op": 1})
        case = Case("", "", "", (), RPC, lambda size, _: start + bytes(size), lambda reply: reply.decode("latin-1"))
        self.assertIn(TOO_LARGE_FOR_TOKEN, self.agents.measure(case, 2 << 20, "none").outcome)

    def test_refusals(self) -> None:
        """
        An HTTP request that exceeds a limit on its path, parameters, headers or body gets an error that states the
        limit. An overlong duration is refused as invalid.
        """
        self.check(414, "65536 bytes", "GET", "kv/" + "a/" * 33_000)
        self.check(400, "1024 parameters", "GET", "kv/a?" + "a&" * 1024)
        self.check(431, "x-consul-token has more than 32768 bytes", "GET", "kv/a", token="a" * 33_000)
        self.check(413, "131072 bytes", "POST", "acl/login", {"BearerToken": "a" * 140_000})
        self.check(413, "5000 objects", "PUT", "catalog/register", registration(5001))
        self.check(413, "50000 JSON values", "PUT", "agent/service/register", {"Tags": [""] * 50_000})
        self.check(413, "2097152 bytes", "PUT", "catalog/register", {"Node": "a" * (2 << 20)})
        self.check(413, "20480 bytes", "PUT", "txn", [{"KV": {"Verb": "set", "Key": "a" * 21_000}}])
        self.check(400, "invalid duration", "PUT", "session/create", {"LockDelay": "1s" * 17})


class RPCTests(SynchronousTestCase):
    """Large bodies of RPC requests."""

    form = SERVED["KVS.Get"].request

    def test_findToken(self) -> None:
        """
        L{find_token} finds the top-level token behind long values in each body format, ignores nested tokens, and
        raises L{BadMessage} for a malformed body.
        """
        fields = {"A": [{"Token": "inner"}] * 20_000, "B": "b" * 200_000, "Token": "secret"}
        typed = b"\xc1" + pack(["secret", "", fields])
        for form, body in ((self.form, pack(fields)), (self.form, typed), (CHANGE, pack(pack("mesh") + pack(fields)))):
            self.assertFalse(is_small("KVS.Get", form, body))
            self.assertEqual(finish(find_token(form, body)), "secret")
        self.assertEqual(finish(find_token(self.form, pack({"A": fields}))), "")
        for body in (pack(fields)[:-20], pack([1]), pack(dict.fromkeys(range(300)))):
            self.assertRaises(BadMessage, finish, find_token(self.form, body))

    def test_encodedTwice(self) -> None:
        """
        L{is_small} also counts the maps inside a config entry that is packed as a string: 2,000 are small, and 3,000
        are not.
        """
        for count, expected in ((2000, True), (3000, False)):
            body = pack(pack("proxy-defaults") + pack({"Entry": pack({"EnvoyExtensions": [{}] * count})}))
            self.assertEqual(is_small("ConfigEntry.Apply", CHANGE, body), expected)

    def test_limit(self) -> None:
        """
        L{check_large} refuses a body with too many lists, maps or values, but accepts 4 MiB of bytes and 20,000 small
        maps.
        """
        for item in ([], {}, [None]):
            self.assertRaises(BadMessage, check_large, self.form, pack([item] * LARGE.containers))
        self.assertRaises(BadMessage, check_large, self.form, pack([1] * (LARGE.values + 1)))
        for value in (b"\x90" * (4 << 20), [{"a": [1]}] * 20_000):
            check_large(self.form, pack(value))

    def test_entryLimit(self) -> None:
        """A config entry has limits too, for one list and for all its lists and maps."""
        self.patch(large_requests, "VALUES_MAX", 10)
        self.patch(large_requests, "LARGE_ENTRY", LARGE._replace(containers=20))

        def check(sources):
            check_large(CHANGE, pack(pack("service-intentions") + pack({"Entry": {"Sources": sources}})))

        check([{}] * 10)
        self.assertRaises(BadMessage, check, [{}] * 11)
        check([{"Permissions": []}] * 8)
        self.assertRaises(BadMessage, check, [{"Permissions": []}] * 9)

    def test_entryPackedTwice(self) -> None:
        """The limits also apply inside proxy defaults, which are packed once more."""
        self.patch(large_requests, "VALUES_MAX", 10)

        def check(count):
            entry = pack({"Config": {"a": [1] * count}})
            check_large(CHANGE, pack(pack("proxy-defaults") + pack({"Entry": entry})))

        check(10)
        self.assertRaises(BadMessage, check, 11)
