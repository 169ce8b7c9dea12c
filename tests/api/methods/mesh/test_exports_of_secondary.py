"""Where a change of C{exported-services} runs, and where it may add exports."""

from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.method_registry import Rule
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest

APPLY = METHODS["ConfigEntry.Apply"]
SERVICES = [{"Name": "web", "Consumers": [{"Peer": "east"}]}]
EXPORTS = entry_from({"Kind": "exported-services", "Name": "default", "Services": SERVICES})


class ExportsTests(EndpointTestCase):
    """A server of dc1."""

    def redirected(self, datacenter=""):
        """Return the datacenter that a request has after the redirect of a secondary."""
        self.server.primary = "dc0"
        return APPLY.redirect(ConfigEntryRequest(datacenter=datacenter, entry=EXPORTS), self.server).datacenter

    def test_rule(self):
        """
        At a secondary datacenter, a write of C{exported-services} has the rule C{PRIMARY} if it is addressed to the
        primary, and is an ordinary write otherwise.
        """
        self.server.primary = "dc0"
        requests = [ConfigEntryRequest(datacenter=name, entry=EXPORTS) for name in ("dc0", "dc2", "")]
        self.assertEqual([APPLY.rule_of(one, self.server) for one in requests], [Rule.PRIMARY, Rule.WRITE, Rule.WRITE])

    def test_noExports(self):
        """The leader of a secondary datacenter that has no exports refuses a write of C{exported-services}."""
        self.assertRaises(InvalidRequest, self.redirected)

    def test_otherSecondary(self):
        """A secondary's leader passes on a request for another secondary, which may have exports."""
        self.assertEqual(self.redirected("dc2"), "dc2")

    def test_follower(self):
        """
        A follower in a secondary datacenter does not refuse a write of C{exported-services}, but addresses it to its
        own datacenter, for its leader to decide.
        """
        self.server.status = self.server.status._replace(is_leader=False)
        self.assertEqual(self.redirected(), "dc1")

    def test_newExport(self):
        """
        A new export is accepted in a request without a datacenter, and refused in one that is addressed to C{dc1}, as
        requests for a secondary datacenter are.
        """
        self.assertEqual(self.call("ConfigEntry.Apply", entry=EXPORTS).entry.services, EXPORTS.services)
        self.assertRefused("except to remove", self.call, "ConfigEntry.Apply", datacenter="dc1", entry=EXPORTS)

    def test_otherKind(self):
        """The name of a datacenter does not restrict entries of other kinds."""
        entry = entry_from({"Kind": "service-defaults", "Name": "web"})
        self.assertEqual(self.call("ConfigEntry.Apply", datacenter="dc1", entry=entry).entry.name, "web")

    def test_validateStored(self):
        """The validation of an entry that is stored already succeeds."""
        self.served.write(Command.CONFIG_ENTRY, self.call("ConfigEntry.Apply", entry=EXPORTS))
        self.assertEqual(self.call("ConfigEntry.Validate", entry=EXPORTS), "dc1")

    def test_validateWithOthers(self):
        """C{ConfigEntry.Validate} refuses a splitter for a service whose protocol does not allow splitting."""
        splitter = entry_from({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]})
        self.assertRefused("protocol", self.call, "ConfigEntry.Validate", entry=splitter)
