"""An agent's own services and checks, with a door that commits at once and a clock that the test advances."""

from collections.abc import Sequence
from random import Random
from typing import Any

from twisted.internet.defer import Deferred

from tests.api.methods.serving import Served
from txconsul.agent.checks.check_types import CheckEnvironment
from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registrations import Registrations
from txconsul.agent.local.running_checks import CheckLimits, RunningChecks
from txconsul.door.agent_context import AgentContext
from txconsul.metrics.entrances import Entrance
from txconsul.net.dialing import OutgoingTLS
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import NodeSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import PASSING, SERF_HEALTH, HealthCheck
from txconsul.records.operator.entrances import CHECKS
from txconsul.storage.file_writer import FileWriter
from txconsul.system.process.child_processes import CannotStartProgram

NODE = RegisterRequest(datacenter="dc1", node="a", address="127.0.0.1", id="00000000-0000-0000-0000-00000000000a")


class NoNetwork:
    """A network on which no host answers."""

    def __init__(self, clock: Any) -> None:
        self.clock = clock
        self.dialled: list[str] = []

    def connect(self, description: str, factory: Any) -> Any:
        """Refuse the connection."""
        from twisted.internet.defer import fail
        from twisted.internet.error import ConnectionRefusedError

        self.dialled.append(description)
        return fail(ConnectionRefusedError())


class NoProgram:
    """A program that runs until it is killed, or until a test says that it ended."""

    def __init__(self, arguments: Sequence[str], output: OutputTail) -> None:
        self.arguments = arguments
        self.output = output
        self.ended: Deferred[int | None] = Deferred()
        self.killed = False

    def kill(self) -> None:
        """Remember."""
        self.killed = True
        if not self.ended.called:
            self.ended.callback(None)


class NoPrograms:
    """
    A machine on which no program does anything by itself.

    @ivar started: in their order.
    """

    def __init__(self) -> None:
        self.started: list[NoProgram] = []

    def start(self, arguments: Sequence[str], output: OutputTail, /, **more: Any) -> Any:
        """See L{txconsul.agent.checks.programs.program_starter}."""
        if arguments[0].startswith("no-"):
            raise CannotStartProgram(f"no {arguments[0]}")
        self.started.append(NoProgram(arguments, output))
        return self.started[-1]


class LocalAgent:
    """
    @ivar served: the door and the catalog behind it, in which the leader has registered the node.
    @ivar wall: the time of day, in Unix seconds.
    """

    def __init__(
        self,
        directory: str | None = None,
        interval: float = 300.0,
        discard: bool = False,
        limits: CheckLimits | None = None,
        writer: FileWriter | None = None,
        ports: tuple[int, int] = (21000, 21001),
    ) -> None:
        self.served = Served()
        self.clock = self.served.clock
        self.wall = 1_000_000.0
        self.network = NoNetwork(self.clock)
        self.programs = NoPrograms()
        rng = Random(1)
        self.local = LocalState(interval, discard, rng)
        self.running = RunningChecks(
            self.local,
            self.served.door,
            CheckEnvironment(self.network, OutgoingTLS(), self.programs.start, {}),  # type: ignore[arg-type]
            "dc1",
            rng,
            limits or CheckLimits(),
            Entrance(CHECKS, self.clock.seconds),
        )
        self.entries = ServiceEntries(self.served.door, "dc1", self.clock)
        files = DefinitionFiles(directory, writer)
        self.registrations = Registrations(
            "a", self.local, self.running, self.entries, files, self.clock, lambda: self.wall, ports, (21500, 21502)
        )
        self.entropy = AntiEntropy(self.local, self.served.door, NODE, self.clock, rng, lambda: 1)
        self.served.context.agent = AgentContext(services=self.registrations, synced=self.entropy.when_synced)
        alive = HealthCheck(node="a", check_id=SERF_HEALTH, name="Serf Health Status", status=PASSING)
        server = NodeService(id="consul", service="consul")
        self.served.call("Catalog.Register", RegisterRequest(**fields(NODE), service=server, check=alive))

    def start(self) -> None:
        """Start the services, and sync with the catalog."""
        self.entries.startService()
        self.registrations.startService()
        self.entropy.startService()
        self.clock.advance(0)

    def stop(self) -> None:
        """Stop the services."""
        self.entropy.stopService()
        self.registrations.stopService()
        self.entries.stopService()

    def services(self) -> dict[str, NodeService]:
        """The node's services in the catalog, apart from the servers'."""
        found = self.served.call("Catalog.NodeServices", NodeSpecificRequest(datacenter="dc1", node="a")).value
        return {id: one for id, one in found[1].items() if id != "consul"}

    def checks(self) -> dict[str, HealthCheck]:
        """The node's checks in the catalog, apart from the leader's."""
        found = self.served.call("Health.NodeChecks", NodeSpecificRequest(datacenter="dc1", node="a")).value
        return {one.check_id: one for one in found if one.check_id != SERF_HEALTH}


def fields(record: Any) -> dict[str, Any]:
    """A record's fields that are not as they are by default."""
    empty = type(record)()
    found = {name: getattr(record, name) for name in record.__struct_fields__}
    return {name: one for name, one in found.items() if one != getattr(empty, name)}
