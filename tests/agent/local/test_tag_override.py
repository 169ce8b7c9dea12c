"""With C{enable_tag_override}, edited tags of a configuration file replace the catalog's, and unchanged ones do not."""

from pathlib import Path
from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import NODE, LocalAgent
from txconsul.agent.local.antientropy import INTERVAL_SECONDS
from txconsul.records.catalog.services import ServiceConnect, ServiceDefinition

IDS = ("db", "db-sidecar-proxy")


def definition(tag: str, port: int = 80) -> dict[str, Any]:
    """Return a service of a file, whose sidecar inherits its tags."""
    sidecar = {"enable_tag_override": True, "checks": [{"ttl": 600_000_000_000}]}
    own = {"name": "db", "port": port, "tags": [tag] if tag else [], "enable_tag_override": True}
    return {**own, "connect": {"sidecar_service": sidecar}}


class TagOverrideTests(SynchronousTestCase):
    """The file has the tag C{first}, and someone has changed it to C{theirs} in the catalog."""

    def setUp(self) -> None:
        self.directory = self.mktemp()
        self.start(definition("first"))
        self.override()

    def start(self, *services: dict[str, Any], catalog: Any = ()) -> None:
        self.agent = LocalAgent(self.directory)
        for service in catalog:
            self.agent.served.call("Catalog.Register", replace(NODE, service=service))
        self.agent.registrations.loader.load(services, ())
        self.agent.start()
        self.addCleanup(self.agent.stop)
        self.compare()

    def restart(self, *services: dict[str, Any]) -> None:
        self.start(*services, catalog=self.agent.services().values())

    def compare(self) -> None:
        self.agent.clock.pump([0, 2 * INTERVAL_SECONDS, 0])

    def override(self) -> None:
        for service in self.agent.services().values():
            self.agent.served.call("Catalog.Register", replace(NODE, service=replace(service, tags=("theirs",))))
        self.compare()

    def reload(self, *services: dict[str, Any]) -> None:
        self.agent.registrations.loader.reload(services, ())

    def reload_and_compare(self, *services: dict[str, Any]) -> None:
        """Reload as an agent does."""
        self.reload(*services)
        self.agent.entropy.compare_soon()
        self.compare()

    def assertTags(self, *tags: str) -> None:
        """The service and its sidecar have these tags, at the agent and in the catalog."""
        for services in (self.agent.registrations.services(), self.agent.services()):
            self.assertEqual([services[id].tags or () for id in IDS], [tags, tags])

    def test_edited(self) -> None:
        """
        Tags that were edited in the file replace the overridden ones after a reload, at the agent and in the catalog.
        """
        self.reload_and_compare(definition("second"))
        self.assertTags("second")

    def test_removed(self) -> None:
        """A reload that removes the last tag from the file also removes the overridden tags."""
        self.reload_and_compare(definition(""))
        self.assertTags()

    def test_reloadedTwice(self) -> None:
        """Edited tags apply if another reload comes before the catalog has them."""
        self.reload(definition("second"))
        self.reload_and_compare(definition("second"))
        self.assertTags("second")

    def test_unchanged(self) -> None:
        """
        Right after a reload with unchanged tags in the file, the service still has the tags that were set in the
        catalog.
        """
        self.reload(definition("first"))
        self.assertTags("theirs")

    def test_otherEdit(self) -> None:
        """Overridden tags stay if a new port is sent before the next comparison with the catalog."""
        self.reload(definition("first", port=81))
        self.compare()
        self.assertTags("theirs")

    def test_editedWhileStopped(self) -> None:
        """
        Tags that were edited in the file while the agent was stopped replace the overridden ones at the next start.
        """
        self.restart(definition("second"))
        self.assertTags("second")

    def test_stoppedBeforeSending(self) -> None:
        """A start applies the edited tags of a reload that have not reached the catalog."""
        self.reload(definition("second"))
        self.restart(definition("second"))
        self.assertTags("second")

    def test_editAppliesOnce(self) -> None:
        """Edited tags can be overridden again, and neither a reload nor a restart brings them back."""
        self.reload_and_compare(definition("second"))
        self.assertTags("second")
        self.override()
        self.reload_and_compare(definition("second"))
        self.restart(definition("second"))
        self.assertTags("theirs")

    def test_firstStartAfterUpgrade(self) -> None:
        """
        An agent whose data directory has no record of the file's earlier tags keeps the tags that were set in the
        catalog.
        """
        self.directory = self.mktemp()
        self.restart(definition("first"))
        self.assertTags("theirs")

    def test_notStoredAsRegistration(self) -> None:
        """
        After a service with edited tags is removed from the configuration, a restart leaves no file in the data
        directory.
        """
        self.reload_and_compare(definition("second"))
        self.restart()
        self.assertEqual([path for path in Path(self.directory).rglob("*") if path.is_file()], [])

    def test_otherDefaultToken(self) -> None:
        """
        A service from the HTTP API and its sidecar keep their overridden tags when the agent's default token changes.
        """
        self.restart()
        connect = ServiceConnect(sidecar_service=ServiceDefinition(enable_tag_override=True))
        service = ServiceDefinition(name="db", port=80, tags=("first",), enable_tag_override=True, connect=connect)
        self.agent.registrations.register_service(service, "", replace_checks=False)
        self.compare()
        self.override()
        self.agent.registrations.change_default_token("other")
        self.compare()
        self.assertTags("theirs")
