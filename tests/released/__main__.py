"""Record the data and the names of this checkout as a release, under its version: C{python -m tests.released}."""

import json
import shutil
import sys
import tempfile
from pathlib import Path

from twisted.trial.reporter import TextReporter

from tests.real.process import ProcessTestCase, until
from tests.released import additions
from tests.released.agents import (
    DELETED_ACCESSOR,
    DEMOTED_ACCESSOR,
    EARLIER_ACCESSOR,
    SECURED_HOSTS,
    TAKEN_ACCESSOR,
    WITH_EVENTS,
    ConfiguredServer,
    FederatedServer,
    PlainServer,
    SecuredAgents,
)
from tests.released.offered import record_names
from tests.released.releases import DATA, pack, read_requests, releases, unpack, write_requests
from tests.released.responses import with_response
from txconsul import __version__
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.records.mesh.call_constants import PATH, REPORT_PATH


class Recording(ProcessTestCase):
    """The steps of a recording. They are run as tests, which clean up their agents."""

    def __init__(self, step: str, folder: Path) -> None:
        super().__init__(step)
        self.folder = folder

    def plain(self) -> None:
        """Add to the last release's data, and record the responses after a restart."""
        last = releases()[-1]
        configuration = json.loads((last / "agent.json").read_bytes()) | additions.SETTINGS
        (self.folder / "agent.json").write_text(json.dumps(configuration, indent=1) + "\n")
        unpack(last / "data.tar.gz", self.data)
        server = PlainServer(self, configuration)
        process = server.start(**additions.WRITING_PORTS)
        for path, body in additions.WRITES:
            response = server.ask("PUT", path, body)
            self.assertEqual(response.status, 200, f"{path}: {response.body!r}")
        server.apply_set()
        self.stopped(process)
        self.stopped(server.start())  # anti-entropy completes the catalog
        pack(self.data, self.folder / "data.tar.gz")

        server.start()
        requests = [one for one in read_requests(last) if one["path"] not in additions.READS]
        for path, after_restore in additions.READS.items():
            self.assertEqual(server.ask("GET", path).status, 200, path)
            requests.append({"method": "GET", "path": path, "after_restore": after_restore})
        write_requests(self.folder, [with_response(server, request) for request in requests])
        server.command("snapshot", "save", str(self.folder / "backup.snap"))

    def configured(self) -> None:
        """Found a cluster that finds another one's archive, and let it run its handlers and save a snapshot."""
        server = ConfiguredServer(self)
        server.backups.mkdir(parents=True)
        shutil.copy(self.folder / "backup.snap", server.spared)
        process = server.start()
        self.ask("PUT", "/v1/kv/watched", b"recorded")
        self.comes(lambda: server.handled("changes"), [b"recorded"])
        self.comes(server.tags, ["recorded"])
        # The record of the spared archives then also has the ID and the checksum of a restore.
        self.assertEqual(self.ask("PUT", "/v1/snapshot", self.ask("GET", "/v1/snapshot").body).status, 200)
        first = until(lambda: server.archives() - {server.spared}, lambda: process.output)
        until(lambda: not first & server.archives(), lambda: process.output)
        self.stopped(process)
        pack(self.data, self.folder / "configured.tar.gz")

    def secured(self) -> None:
        """Start a secured server, restore a snapshot, drop a root, invite a client agent, and delete tokens."""
        agents = SecuredAgents(self)
        agents.start("server", "-secure", *WITH_EVENTS)
        agents.expect("server", "PUT", "/v1/kv/kept", b"^true$", b"secured")
        agents.command("snapshot", "save", str(self.directory / "first.snap"))
        self.delete_after_snapshot(agents, "before-restore.snap", EARLIER_ACCESSOR, TAKEN_ACCESSOR)
        agents.command("snapshot", "restore", str(self.directory / "first.snap"))
        agents.command("connect", "ca", "replace-key", "-distrust")
        self.add_client(agents)
        self.report_calls(agents)
        self.delete_after_snapshot(agents, "before-deletion.snap", DEMOTED_ACCESSOR, DELETED_ACCESSOR)
        agents.command("acl", "token", "delete", "-accessor-id", DELETED_ACCESSOR)
        for method, path, body in additions.SECURED_WRITES:
            agents.expect("server", method, path, b"^true", body)
        agents.refuse_second_founder()
        for process in reversed(agents.processes):
            self.stopped(process)
        pack(self.data, self.folder / "secured.tar.gz")

    def add_client(self, agents: SecuredAgents) -> None:
        """Invite a client agent with the service C{till}, and wait until it has stored its cache."""
        invitation = self.directory / "invitation"
        invitation.write_text(agents.command("invite", "create"))
        agents.start("client", "-invitation-file", str(invitation))
        sidecar = {"Proxy": {"LocalServiceAddress": SECURED_HOSTS["client"]}}
        service = {
            "Name": "till",
            "Address": SECURED_HOSTS["client"],
            "Port": 7000,
            "Connect": {"SidecarService": sidecar},
        }
        agents.expect("client", "PUT", "/v1/agent/service/register", b"^$", service)
        agents.expect("client", "GET", "/v1/agent/connect/ca/leaf/till", b"BEGIN CERTIFICATE")
        until(
            lambda: all(
                [*self.data.glob(f"client/cache/{kind}-*")] for kind in ("contact", "leaf", "response", "token")
            ),
            lambda: "the client agent has not stored its cache",
        )

    def report_calls(self, agents: SecuredAgents) -> None:
        """Report three calls of C{till} as a program does, and wait until the leader has them."""
        domain = agents.expect("client", "GET", "/v1/agent/connect/ca/roots", b"TrustDomain").json()["TrustDomain"]
        call = {"CallerURI": str(ServiceID(domain, "dc1", "web")), "Allowed": True, "Count": 3}
        agents.expect("server", "GET", "/v1/catalog/service/till-sidecar-proxy", b'"till"')
        report = {"Service": "till", "ID": "till-sidecar-proxy", "Calls": [call]}
        agents.expect("client", "POST", REPORT_PATH, b"", report)
        agents.expect("server", "GET", PATH, b'"web"')

    def delete_after_snapshot(self, agents: SecuredAgents, name: str, demoted: str, other: str) -> None:
        """Create two management tokens, and save a snapshot. Then take the first one's rights, and delete it."""
        for accessor in demoted, other:
            token = {"AccessorID": accessor, "Policies": [{"Name": "global-management"}]}
            agents.expect("server", "PUT", "/v1/acl/token", b"SecretID", token)
        agents.command("snapshot", "save", str(self.data / name))
        agents.expect("server", "PUT", f"/v1/acl/token/{demoted}", b"SecretID", {})
        agents.command("acl", "token", "delete", "-accessor-id", demoted)

    def federated(self) -> None:
        """Promote a secondary, and let the old primary return as its secondary."""
        first, second = FederatedServer(self, "dc1"), FederatedServer(self, "dc2")
        first.start(primary="dc1")
        second.start(primary="dc1")
        first.replicate_to(second, "before-promotion")
        first.stop()
        second.stop()

        second.start(primary="dc2")
        promotions = until(lambda: second.promotions("dc2"), lambda: "dc2 is not promoted")
        self.assertEqual(len(promotions), 2, "the list must have the origin of dc1 and one promotion")
        self.register_without_token(second)
        first.start(primary="dc2")
        second.replicate_to(first, "after-promotion")
        self.comes(lambda: first.promotions("dc2"), promotions)
        first.stop()
        second.stop()
        stored = [path for kind in ("services", "checks") for path in self.data.glob(f"dc2/{kind}/*") if path.is_file()]
        self.assertEqual(["DefaultToken" in json.loads(path.read_bytes()) for path in stored], [True, True])
        (self.data / "promotions.json").write_text(json.dumps(promotions) + "\n")
        pack(self.data, self.folder / "federated.tar.gz")

    def register_without_token(self, server: FederatedServer) -> None:
        """Register a service and a check of the node with a default token that the agent forgets when it stops."""
        identities = {
            "ServiceIdentities": [{"ServiceName": "tokenless"}],
            "NodeIdentities": [{"NodeName": "server", "Datacenter": "dc2"}],
        }
        token = server.expect("PUT", "/v1/acl/token", body=identities).json()["SecretID"]
        server.expect("PUT", "/v1/agent/token/default", body={"Token": token})
        server.expect("PUT", "/v1/agent/service/register", body={"Name": "tokenless"}, token="")
        server.expect("PUT", "/v1/agent/check/register", body={"Name": "tokenless", "TTL": "876000h"}, token="")


def main() -> None:
    """Record the release. If a step fails, nothing is changed."""
    release = DATA / __version__
    if release.exists():
        sys.exit(f"{release} exists. Delete it to record this version again.")
    with tempfile.TemporaryDirectory() as directory:
        folder, result = Path(directory, "release"), TextReporter()
        folder.mkdir()
        for step in ("plain", "configured", "secured", "federated"):
            Recording(step, folder).run(result)
        if not result.wasSuccessful():
            result.done()
            sys.exit(1)
        shutil.move(folder, release)
    record_names()
    print(f"Recorded {release} and the names. Check them with: trial tests.released")


if __name__ == "__main__":
    main()
