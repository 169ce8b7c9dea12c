"""Registrations that a Consul agent has stored."""

import json
from hashlib import md5, sha256
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.registrations import Registrations
from txconsul.records.catalog.services import ServiceAddress
from txconsul.records.health import PASSING

SERVICE = {"Service": {"ID": "web", "Service": "web", "Address": "127.0.0.9", "Port": 80}}
CHECK = {"Check": {"CheckID": "beat", "Name": "beat", "ServiceID": "web"}, "ChkType": {"TTL": 600_000_000_000}}
STATE = {"CheckID": "beat", "Status": PASSING, "Expires": 1_000_300}


class ConsulFileTests(SynchronousTestCase):
    """An agent starts with a copy of Consul's files."""

    def setUp(self) -> None:
        self.root = Path(self.mktemp())
        for kind in ("services", "checks/state"):
            (self.root / kind).mkdir(parents=True)

    def store(self, hash_: Any, service: object = SERVICE, state: object = STATE) -> None:
        """Write the files of a service with a TTL check, with names from this hash function."""
        for kind, id, content in (
            ("services", b"web", service),
            ("checks", b"beat", CHECK),
            ("checks/state", b"beat", state),
        ):
            (self.root / kind / hash_(id).hexdigest()).write_text(json.dumps(content))

    def started(self) -> Registrations:
        """Return the registrations of a new agent."""
        registrations = LocalAgent(str(self.root)).registrations
        registrations.loader.load((), ())
        return registrations

    def test_taggedAddresses(self) -> None:
        """A service has the tagged addresses that follow from its address, also if its file lacks them."""
        self.store(sha256)
        own = ServiceAddress(address="127.0.0.9", port=80)
        self.assertEqual(self.started().services()["web"].tagged_addresses, {"lan_ipv4": own, "wan_ipv4": own})

    def test_oldNameOfState(self) -> None:
        """A TTL check keeps its status if its files have the MD5 names of Consul 1.10."""
        self.store(md5)
        self.assertEqual(self.started().checks()["beat"].status, PASSING)

    def test_oldNamesDeregistered(self) -> None:
        """A deregistration deletes the files of Consul 1.10, so that the service does not return with a restart."""
        self.store(md5)
        self.started().deregister_service("web")
        self.assertEqual([path for path in self.root.glob("*/**/*") if path.is_file()], [])

    def test_bothNames(self) -> None:
        """
        If a service and its check have files with both MD5 and SHA-256 names, the agent loads the SHA-256 files and
        deletes the others.
        """
        self.store(md5, {"Service": SERVICE["Service"] | {"Port": 1}}, STATE | {"Status": "warning"})
        self.store(sha256)
        registrations = self.started()
        self.assertEqual((registrations.services()["web"].port, registrations.checks()["beat"].status), (80, PASSING))
        self.assertEqual([len(path.name) for path in self.root.rglob("*") if path.is_file()], [64] * 3)
