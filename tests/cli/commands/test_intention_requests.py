"""C{intention check} for one request, and C{intention create -replace}, with intentions of a config entry."""

import json
from itertools import product
from random import Random

from tests import seeds, slow
from tests.agent.cluster.one_server import HTTP, OneServerTestCase
from tests.connect.rbac.random_intentions import CALLERS, REQUESTS, random_intentions, sources_for
from tests.connect.rbac.rbac_evaluation import TRUST, lets_in
from tests.features.doctor.faults import ACL
from txconsul.connect.rbac.policies import rbac_rules
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.intentions import Intention
from txconsul.testing import MemoryCluster

PERMISSIONS = [
    {"Action": "deny", "HTTP": {"PathPrefix": "/v1/admin"}},
    {"Action": "allow", "HTTP": {"PathPrefix": "/v1/", "Methods": ["GET"]}},
    {"Action": "allow", "HTTP": {"Header": [{"Name": "X-Team", "Exact": "a=b"}]}},
]
HEALTH = {"Action": "allow", "HTTP": {"PathExact": "/health"}}
JWT = {"Providers": [{"Name": "login"}]}


class EntryTestCase(OneServerTestCase):
    def begin(self, permissions=PERMISSIONS, configuration=None, **fields):
        self.start(**configuration or {})
        self.ask("PUT", "/v1/config", HTTP)
        keys = {"Remote": {"URI": "https://keys.example.com"}}
        self.ask("PUT", "/v1/config", {"Kind": "jwt-provider", "Name": "login", "JSONWebKeySet": keys})
        self.write("api", {"Name": "web", "Permissions": permissions}, {"Name": "shop", "Action": "allow"}, **fields)

    def write(self, name, *sources, **fields):
        self.ask("PUT", "/v1/config", {"Kind": "service-intentions", "Name": name, "Sources": sources, **fields})


class CheckTests(EntryTestCase):
    def assertChecks(self, flags, status, reason, source="web"):
        outcome = self.command("intention", "check", *flags, source, "api")
        self.assertEqual((outcome.status, outcome.out), (status, (b"Allowed\n", b"Denied\n", b"")[status]), outcome.err)
        self.assertIn(reason, outcome.err)

    def test_withoutRequest(self):
        """Without a request, permissions count as a denial, and standard error names the flags."""
        self.begin()
        self.assertChecks([], 1, "add -path")

    def test_plainDenial(self):
        """A plain denial of a connection has no note."""
        self.begin()
        self.write("*", {"Name": "*", "Action": "deny"})
        self.assertEqual(self.command("intention", "check", "other", "api").err, "")

    def test_permissions(self):
        """The first permission that matches the normalized request decides, and is named."""
        self.begin()
        self.assertChecks(["-path=/v1/x?a=b"], 0, "Permission 2 of web => api")
        self.assertChecks(["-path=/v1/x"], 0, "Permission 2 of web => api", "default/web")
        for path in ("/v1/admin", "/v1/x/../admin", "/v1//admin"):
            self.assertChecks([f"-path={path}"], 1, "Permission 1 of")
        for header in ("x-team: a=b", "X-Team=a=b"):
            self.assertChecks(["-method=put", "-path=/v1/x", f"-header={header}"], 0, "Permission 3 of")

    def test_namespaceOfDestination(self):
        """A destination with the default namespace has the same intentions."""
        self.begin()
        self.assertEqual(self.command("intention", "check", "-path=/v1/admin", "web", "default/api").status, 1)

    def test_withoutPermissions(self):
        """An intention without permissions decides about every request."""
        self.begin()
        self.assertChecks(["-path=/v1/admin"], 0, "The intention shop => api", "shop")

    def test_nextIntention(self):
        """A request that matches no permission gets the default, until an intention follows the last C{allow}."""
        self.begin()
        self.assertChecks(["-path=/other"], 0, "the default policy decides")
        self.write("*", {"Name": "*", "Action": "deny"})
        self.assertChecks(["-path=/other"], 1, "No permission of web => api matches. The intention * => * decides")

    def test_permissionOfNextIntention(self):
        """A permission of the next intention is named if it decides, and so is each intention that was passed."""
        self.begin()
        self.write("api", {"Name": "web", "Permissions": PERMISSIONS}, {"Name": "*", "Permissions": [HEALTH]})
        self.write("*", {"Name": "*", "Action": "deny"})
        self.assertChecks(["-path=/health"], 0, "Permission 1 of * => api decides")
        self.assertChecks(["-path=/other"], 1, "No permission of web => api or * => api matches. The intention * => *")

    def test_nextIntentionIfDefaultDenies(self):
        """Where the default denies, the next intention gets no request."""
        self.begin(configuration={"default_intention_policy": "deny"})
        self.write("*", {"Name": "*", "Action": "allow"})
        self.assertChecks(["-path=/other"], 1, "the default policy decides")

    def test_jwtOfNextIntention(self):
        """A later intention's JWT makes the check fail only for the requests that this intention gets."""
        self.begin()
        self.write("*", {"Name": "*", "Action": "allow"}, JWT=JWT)
        self.assertChecks(["-path=/other"], 2, "* => * allows the request only with a valid JWT")
        self.assertChecks(["-path=/v1/x"], 0, "Permission 2 of web => api")

    @slow
    def test_agreesWithEnvoy(self):
        """For random intentions, the verdict is that of Envoy's rules."""
        self.begin()
        for seed in seeds("intention check agrees with Envoy", 6):
            random = Random(seed)
            intentions = random_intentions(random)
            for destination in ("api", "*"):
                self.write(destination, *sources_for(intentions, destination))
            records = [from_json(Intention, one) for one in intentions]
            rules = rbac_rules(records, TRUST, default_allow=True, is_http=True)
            for caller, (method, path) in random.sample([*product(CALLERS, REQUESTS)], 8):
                is_allowed = lets_in(rules, caller, {":method": method, ":path": path})
                self.assertChecks([f"-method={method}", f"-path={path}"], 0 if is_allowed else 1, "decides", caller)

    def test_pythonDeniesDecodedPath(self):
        """The verdict is Envoy's, and standard error says that a Python service denies the decoded path."""
        self.begin([{"Action": "deny", "HTTP": {"PathRegex": "/v1/admin.*"}}])
        self.assertChecks(["-path=/v1%2Fadmin"], 0, "A Python service without a sidecar denies the request")
        self.assertNotIn("Python", self.command("intention", "check", "-path=/v1%2Fitems", "web", "api").err)

    def test_pythonChecksNoJwt(self):
        """Standard error says that a Python service denies all requests of a caller whose intention has a JWT."""
        self.begin([{**PERMISSIONS[1], "JWT": JWT}, HEALTH])
        self.assertChecks(["-path=/health"], 0, "denies the request, because its intention asks for a token")

    def test_defaultIntentionPolicy(self):
        """The setting C{default_intention_policy} decides if nothing matches."""
        self.begin(configuration={"default_intention_policy": "deny"})
        self.assertChecks(["-method=PUT"], 1, "No permission of web => api matches")
        self.assertChecks(["-method=PUT"], 1, "No intention matches", "other")

    def test_defaultOfOtherDatacenter(self):
        """The agent's default policy counts only for its own datacenter."""
        self.cluster = self.enterContext(MemoryCluster(datacenters=("dc1", "dc2")))
        self.cluster.advance(5)
        self.agent = self.cluster.servers[0]
        self.assertChecks(["-datacenter=dc1", "-path=/"], 0, "the default policy decides")
        self.assertChecks(["-datacenter=dc2", "-path=/"], 2, "the default policy of dc2 decides")

    def test_withoutAgentRead(self):
        """A token that may not read the agent's settings is told what the verdict assumes."""
        self.begin(configuration={"acl": ACL})
        secret = self.ask("PUT", "/v1/acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]}).json()["SecretID"]
        self.assertChecks([f"-token={secret}", "-path=/other"], 1, "needs agent:read")

    @slow
    def test_hiddenDotSegment(self):
        """A path that could evade permissions is denied, also for a caller without any."""
        self.begin()
        self.assertChecks(["-path=/v1/x%2F..%2Fadmin"], 1, "hidden dot segment", "shop")

    def test_meshEntry(self):
        """The rules of the C{mesh} entry for paths apply."""
        self.begin()
        rules = {"RequestNormalization": {"PathWithEscapedSlashesAction": "REJECT_REQUEST"}}
        self.ask("PUT", "/v1/config", {"Kind": "mesh", "HTTP": {"Incoming": rules}})
        self.assertChecks(["-path=/v1/a%2Fb"], 1, "escaped slash")

    def test_credential(self):
        """The permission that decides is shown without the value of a header that is a credential."""
        self.begin(
            [{"Action": "deny", "HTTP": {"Header": [{"Name": "X-Api-Key", "Exact": "hunter2", "Invert": True}]}}]
        )
        self.assertChecks(["-header=X-Api-Key: guess"], 1, '"Exact": "<hidden>"')

    def test_jwtOfPermission(self):
        """The check fails only for requests whose verdict depends on a JWT."""
        self.begin([PERMISSIONS[0], {**PERMISSIONS[1], "JWT": JWT}, PERMISSIONS[2]])
        self.assertChecks(["-path=/v1/x"], 2, "only with a valid JWT")
        self.assertChecks(["-path=/v1/admin"], 1, "Permission 1 of")
        self.assertChecks(["-header=X-Team: a=b"], 0, "Permission 3 of")

    def test_jwtOfEntry(self):
        """A JWT that the whole entry requires makes the check fail for each request that it could allow."""
        self.begin(JWT=JWT)
        for source in ("web", "shop"):
            self.assertChecks(["-path=/other"], 2, "only with a valid JWT", source)

    def test_badFlags(self):
        """A flag that describes no request is named, and gives status 2."""
        self.begin()
        for flag in ("-path=v1", "-path=/a b", "-method=G T", "-header=name"):
            self.assertChecks([flag], 2, flag.partition("=")[0])

    def test_json(self):
        """With C{-format=json}, the output has the verdict and its reason."""
        self.begin()
        outcome = self.command("intention", "check", "-format=json", "-path=/", "shop", "api")
        self.assertEqual(json.loads(outcome.out), {"Allowed": True, "Reason": "The intention shop => api decides."})


class ReplaceTests(EntryTestCase):
    def entry(self):
        return self.ask("GET", "/v1/config/service-intentions/api").json()

    def actions(self):
        return {source["Name"]: source.get("Action") for source in self.entry()["Sources"]}

    def test_deny(self):
        """C{-deny -replace} denies a source that is allowed, has permissions, or is not listed."""
        self.begin()
        for source in ("shop", "web", "new"):
            self.assertEqual(self.command("intention", "create", "-deny", "-replace", source, "api").status, 0)
        self.assertEqual(self.actions(), {"shop": "deny", "web": "deny", "new": "deny"})

    def test_keepsTheRest(self):
        """The entry keeps its other sources, its metadata and its JWT requirement."""
        self.begin(Meta={"of": "shop"}, JWT=JWT)
        self.command("intention", "create", "-deny", "-replace", "shop", "api")
        self.assertEqual(self.actions(), {"web": None, "shop": "deny"})
        self.assertEqual((self.entry()["Meta"], self.entry()["JWT"]), ({"of": "shop"}, JWT))

    def test_allowKeepsPermissions(self):
        """C{-allow -replace} does not turn permissions into an C{allow} for all requests."""
        self.begin()
        self.assertIn("it has permissions", self.command("intention", "create", "-replace", "web", "api").err)
        self.assertIsNone(self.actions()["web"])

    def test_withoutReplace(self):
        """Without C{-replace}, the entry stays, and the error names that flag."""
        self.begin()
        self.assertIn("Add -replace", self.command("intention", "create", "-deny", "new", "api").err)
        self.assertNotIn("new", self.actions())
