"""txconsul peering."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke

EAST: dict[str, Any] = {
    "ID": "i1",
    "Name": "east",
    "Meta": {"team": "shop", "env": "test"},
    "State": "ACTIVE",
    "PeerCAPems": ["pem"],
    "StreamStatus": {
        "ImportedServices": None,
        "ExportedServices": ["api", "web"],
        "LastHeartbeat": None,
        "LastReceive": "2026-01-02T03:04:05.5Z",
        "LastSend": "2026-01-02T03:04:06Z",
    },
    "CreateIndex": 18,
    "ModifyIndex": 21,
}
WEST: dict[str, Any] = {
    "ID": "i2",
    "Name": "west",
    "DeletedAt": "2026-01-02T03:04:05.5Z",
    "State": "DELETING",
    "PeerID": "i3",
    "PeerServerName": "server.dc1",
    "PeerServerAddresses": ["10.0.0.1:8503", "10.0.0.2:8503"],
    "StreamStatus": {},
    "CreateIndex": 7,
    "ModifyIndex": 9,
}

EAST_SHOWN = """\
Name:         east
ID:           i1
State:        ACTIVE
Meta:
    env=test
    team=shop

Peer ID:              \x20
Peer Server Name:     \x20
Peer CA Pems:          1

Imported Services: 0
Exported Services: 2

Last Heartbeat:    <nil>
Last Send:         2026-01-02 03:04:06 +0000 UTC
Last Receive:      2026-01-02 03:04:05.5 +0000 UTC

Create Index: 18
Modify Index: 21

"""
WEST_SHOWN = """\
Name:         west
ID:           i2
DeletedAt:    2026-01-02T03:04:05Z
State:        DELETING

Peer ID:               i3
Peer Server Name:      server.dc1
Peer CA Pems:          0
Peer Server Addresses:
    10.0.0.1:8503    10.0.0.2:8503
Imported Services: 0
Exported Services: 0

Last Heartbeat:    <nil>
Last Send:         <nil>
Last Receive:      <nil>

Create Index: 7
Modify Index: 9

"""


class PeeringTests(SynchronousTestCase):
    """The commands."""

    def test_generateToken(self) -> None:
        """The flags become a request. The output is only the token, or the agent's answer as JSON."""
        agent = FakeAgent({"POST /v1/peering/token": lambda request: answer('{"PeeringToken": "abc="}')})
        words = ("peering", "generate-token", "-name=east")
        outcome = invoke(*words, "-meta=a=b", "-server-external-addresses=x:1,y:2", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (0, b"abc=\n"))
        self.assertEqual(
            json.loads(agent.bodies[0]),
            {"PeerName": "east", "Meta": {"a": "b"}, "ServerExternalAddresses": ["x:1", "y:2"]},
        )
        self.assertEqual(invoke(*words, "-format=json", agent=agent).out, b'{"PeeringToken":"abc="}\n')
        self.assertEqual(json.loads(agent.bodies[1]), {"PeerName": "east"})

    def test_partition(self) -> None:
        """The partition is in the request's body and in its query, as in Consul."""
        refusal = answer("Partitions are a Consul Enterprise feature", 400)
        agent = FakeAgent({"POST /v1/peering/token?partition=p": refusal})
        outcome = invoke("peering", "generate-token", "-name=east", "-partition=p", agent=agent)
        self.assertEqual(outcome.status, 1)
        self.assertEqual(
            outcome.err,
            "Error generating peering token for east:"
            " Unexpected response code: 400 (Partitions are a Consul Enterprise feature)\n",
        )
        self.assertEqual(json.loads(agent.bodies[0]), {"PeerName": "east", "Partition": "p"})

    def test_establish(self) -> None:
        """The token is sent, and an error of the agent is shown."""
        agent = FakeAgent({"POST /v1/peering/establish": answer("{}")})
        words = ("peering", "establish", "-name=west")
        outcome = invoke(*words, "-peering-token=abc=", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (0, b"Successfully established peering connection with west\n"))
        self.assertEqual(json.loads(agent.bodies[0]), {"PeerName": "west", "PeeringToken": "abc="})
        self.assertEqual(invoke(*words, agent=agent).err, "Missing the required -peering-token flag\n")
        agent = FakeAgent({"POST /v1/peering/establish": answer("no", 500)})
        outcome = invoke(*words, "-peering-token=x", agent=agent)
        self.assertEqual(outcome.err, "Error establishing peering for west: Unexpected response code: 500 (no)\n")

    def test_read(self) -> None:
        """The text has all fields, in Consul's format."""
        for one, shown in ((EAST, EAST_SHOWN), (WEST, WEST_SHOWN)):
            name = one["Name"]
            agent = FakeAgent({f"GET /v1/peering/{name}": lambda request, one=one: answer(json.dumps(one))})
            self.assertEqual(invoke("peering", "read", f"-name={name}", agent=agent).out.decode(), shown)
            outcome = invoke("peering", "read", f"-name={name}", "-format=json", agent=agent)
            self.assertEqual(json.loads(outcome.out), one)

    def test_list(self) -> None:
        """Peerings are listed by name, in a table or as JSON."""
        agent = FakeAgent({"GET /v1/peerings": lambda request: answer(json.dumps([WEST, EAST]))})
        self.assertEqual(
            invoke("peering", "list", agent=agent).out.decode().splitlines(),
            [
                "Name  State     Imported Svcs  Exported Svcs  Meta",
                "east  ACTIVE    0              2              env=test,team=shop",
                "west  DELETING  0              0              ",
            ],
        )
        self.assertEqual(json.loads(invoke("peering", "list", "-format=json", agent=agent).out), [EAST, WEST])

    def test_listOfNone(self) -> None:
        """C{peering list} succeeds if there are no peerings."""
        agent = FakeAgent({"GET /v1/peerings": lambda request: answer("[]")})
        outcome = invoke("peering", "list", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (0, b"There are no peering connections.\n"))
        self.assertEqual(invoke("peering", "list", "-format=json", agent=agent).out, b"[]\n")
        self.assertEqual(invoke("peering", "list", agent=FakeAgent()).status, 1)

    def test_exportedServices(self) -> None:
        """The output has one name in each line, or an empty line."""
        agent = FakeAgent(
            {
                "GET /v1/peering/east": lambda request: answer(json.dumps(EAST)),
                "GET /v1/peering/west": lambda request: answer(json.dumps(WEST)),
            }
        )
        for name, pretty, as_json in (
            ("east", b"api\nweb\n", b'[{"ID":"api"},{"ID":"web"}]\n'),
            ("west", b"\n", b"[]\n"),
        ):
            words = ("peering", "exported-services", f"-name={name}")
            self.assertEqual(invoke(*words, agent=agent).out, pretty)
            self.assertEqual(invoke(*words, "-format=json", agent=agent).out, as_json)

    def test_delete(self) -> None:
        """The command requests the deletion, and does not wait for its end."""
        agent = FakeAgent({"DELETE /v1/peering/east": answer()})
        outcome = invoke("peering", "delete", "-name=east", agent=agent)
        said = b"Successfully submitted peering connection, east, for deletion\n"
        self.assertEqual((outcome.status, outcome.out), (0, said))
        outcome = invoke("peering", "delete", "-name=west", agent=FakeAgent())
        self.assertEqual((outcome.status, outcome.err[:32]), (1, "Error deleting peering for west:"))

    def test_refused(self) -> None:
        """Wrong flags are reported before the first request, a missing name first."""
        for command in ("generate-token", "establish", "read", "exported-services", "delete"):
            outcome = invoke("peering", command)
            self.assertEqual((outcome.status, outcome.err), (1, "Missing the required -name flag\n"))
        for words in (("generate-token", "-name=a"), ("read", "-name=a"), ("exported-services", "-name=a"), ("list",)):
            outcome = invoke("peering", *words, "-format=xml")
            self.assertEqual(outcome.err, "Invalid format, valid formats are {json|pretty}\n")

    def test_unknown(self) -> None:
        """C{peering read} and C{peering exported-services} fail if the peering does not exist."""
        agent = FakeAgent({"GET /v1/peering/none": lambda request: answer("Peering not found", 404)})
        for command in ("read", "exported-services"):
            outcome = invoke("peering", command, "-name=none", agent=agent)
            self.assertEqual((outcome.status, outcome.err), (1, "No peering with name none found.\n"))
