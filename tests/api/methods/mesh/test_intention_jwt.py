"""A write of one intention cannot set the JWT requirement of its destination, and does not pretend to."""

from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import (
    IntentionJWTProvider,
    IntentionJWTRequirement,
    ServiceIntentionsConfigEntry,
    SourceIntention,
)
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.intentions import Intention
from txconsul.state.mesh.intentions import Intentions

ADMIN = {"Name": "login", "VerifyClaims": [{"Path": ["role"], "Value": "admin"}]}
STORED = {"Providers": [ADMIN, {"Name": "other"}]}
EXACT = "connect/intentions/exact?source=web&destination=api"
ALLOW = {"SourceName": "web", "DestinationName": "api", "Action": "allow"}


class IntentionJWTTests(MeshTestCase):
    def setUp(self):
        self.start()

    def require_jwt(self):
        self.write("service-defaults", "api", Protocol="http")
        for name in ("login", "other"):
            self.write("jwt-provider", name, JSONWebKeySet={"Remote": {"URI": "http://keys.example/jwks"}})
        self.write("service-intentions", "api", JWT=STORED, Sources=[{"Name": "web", "Action": "deny"}])

    def test_allWrites(self):
        """Each of the three writes refuses a requirement that is not stored, and names the config entry."""
        id = self.ask("POST", "connect/intentions", ALLOW | {"Action": "deny"}).json()["ID"]
        for method, path in (("POST", "connect/intentions"), ("PUT", f"connect/intentions/{id}"), ("PUT", EXACT)):
            response = self.ask(method, path, ALLOW | {"JWT": STORED}, status=400)
            self.assertIn('service-intentions config entry "api"', response.text)

    def test_otherProviders(self):
        """A requirement is refused if it has fewer providers or other claims than the stored one."""
        self.require_jwt()
        for providers in ([ADMIN], [{"Name": "login"}, {"Name": "other"}]):
            self.ask("PUT", EXACT, ALLOW | {"JWT": {"Providers": providers}}, status=400)

    def test_keepsRequirement(self):
        """An absent, empty or equal requirement keeps the stored one."""
        self.require_jwt()
        reordered = {"Providers": [{"Name": "other", "VerifyClaims": []}, ADMIN]}
        for jwt in (None, {}, {"Providers": []}, STORED, reordered):
            self.ask("PUT", EXACT, ALLOW | {"JWT": jwt})
            stored = self.ask("GET", EXACT).json()
            self.assertEqual((stored["Action"], stored["JWT"]), ("allow", STORED))


class DeletionTests(EndpointTestCase):
    """Deletions over RPC, where the request has a whole intention."""

    def test_outdatedRequirement(self):
        """An intention is deleted even if the request has a JWT requirement that is not stored."""
        self.patch(Intentions, "in_entries", True)
        entry = ServiceIntentionsConfigEntry(name="api", sources=(SourceIntention(name="web", action="allow"),))
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry.normalize()))
        jwt = IntentionJWTRequirement(providers=(IntentionJWTProvider(name="login"),))
        intention = Intention(source_name="web", destination_name="api", jwt=jwt)
        self.served.write(Command.INTENTION, self.call("Intention.Apply", op="delete", intention=intention))
        self.assertIsNone(self.store.intentions.of("web", "api"))
