"""txconsul members."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke
from txconsul.errors import UNKNOWN_ACCESSOR


def member(name: str, role: str = "node", status: int = 1, addr: str = "10.0.0.1", **tags: str) -> dict[str, Any]:
    """A member in the format of the API."""
    build = {"build": "1.21.4:abc", "vsn": "2", "dc": "dc1"}
    return {"Name": name, "Addr": addr, "Port": 8301, "Status": status, "Tags": {"role": role, **build, **tags}}


class MembersTests(SynchronousTestCase):
    """The command."""

    def members(self, *words: str, found: Any, query: str = "segment=_all") -> Outcome:
        """The output for these members."""
        agent = FakeAgent({f"GET /v1/agent/members?{query}": answer(json.dumps(found))})
        return invoke("members", *words, agent=agent)

    def test_table(self) -> None:
        """Servers come first, then clients by name. Missing tags have defaults."""
        found = [
            member("c2", status=4, addr="::1"),
            member("c1", build=""),
            member("s1", "consul", segment=""),
            member("odd", "other", addr="nowhere"),
        ]
        outcome = self.members(found=found)
        expected = (
            "Node  Address        Status  Type     Build   Protocol  DC   Partition  Segment\n"
            "s1    10.0.0.1:8301  alive   server   1.21.4  2         dc1  default    <all>\n"
            "c1    10.0.0.1:8301  alive   client   < 0.3   2         dc1  default    <default>\n"
            "c2    [::1]:8301     failed  client   1.21.4  2         dc1  default    <default>\n"
            "odd   :8301          alive   unknown                                    \n"
        )
        self.assertEqual((outcome.status, outcome.out.decode(), outcome.err), (0, expected, ""))

    def test_dialsOut(self) -> None:
        """A last column marks all servers of a datacenter in which one has C{dial_out}, unless that one has left."""
        found = [
            member("a.dc1", "consul"),
            member("b.dc1", "consul", status=3, ft_do="1"),
            member("c.dc2", "consul", dc="dc2", ft_do="1"),
            member("d.dc2", "consul", dc="dc2"),
        ]
        lines = self.members("-wan", found=found, query="segment=_all&wan=1").out.decode().splitlines()
        self.assertEqual([line.split()[-1] for line in lines], ["Link", "open", "open", "dials-out", "dials-out"])

    def test_detailed(self) -> None:
        """-detailed shows all tags, sorted."""
        outcome = self.members("-detailed", found=[member("c1", ap="", x="y")])
        line = outcome.out.decode().splitlines()[1].split()
        self.assertEqual(line[-1], "ap=default,build=1.21.4:abc,dc=dc1,role=node,segment=<default>,vsn=2,x=y")

    def test_status(self) -> None:
        """The pattern matches a part of the status. If no member matches, the exit status is 2."""
        found = [member("a", status=3), member("b")]
        self.assertEqual(
            [line.split()[0] for line in self.members("-status=ef", found=found).out.splitlines()[1:]], [b"a"]
        )
        outcome = self.members("-status=^failed$", found=found)
        self.assertEqual((outcome.status, outcome.out, outcome.err), (2, b"", ""))
        outcome = self.members(found=None)
        self.assertEqual(outcome.status, 2)
        self.assertIn("needs the permission node:read", outcome.err)

    def test_uncheckedTokenInOtherLists(self) -> None:
        """The warning of other commands also blames the permissions only if a server has checked the token."""
        for accessor, cause in (UNKNOWN_ACCESSOR, "no server could check"), ("6d4e8f0a", "may not read"):
            hidden = answer("{}", X_Consul_Results_Filtered_By_Acls="true", Content_Length="2")
            refusal = answer(f"Permission denied: token with AccessorID '{accessor}' lacks permission", 403)
            agent = FakeAgent({"GET /v1/catalog/services": hidden, "GET /v1/agent/self": refusal})
            self.assertIn(cause, invoke("catalog", "services", agent=agent).err)

    def test_asked(self) -> None:
        """C{members} sends C{-wan}, C{-segment} and C{-filter} as query parameters."""
        query = "filter=Name+%3D%3D+a&segment=alpha&wan=1"
        outcome = self.members("-wan", "-segment=alpha", "-filter=Name == a", found=[member("a")], query=query)
        self.assertEqual(outcome.status, 0, outcome.err)

    def test_errors(self) -> None:
        """An invalid pattern and an error of the agent are shown."""
        outcome = invoke("members", "-status=(")
        expected = "Failed to compile status regexp: error parsing regexp: missing closing ): `(`\n"
        self.assertEqual((outcome.status, outcome.err), (1, expected))
        outcome = invoke("members", agent=FakeAgent({"GET /v1/agent/members?segment=_all": answer("no", 403)}))
        expected = "Error retrieving members: Unexpected response code: 403 (no)\n"
        self.assertEqual((outcome.status, outcome.err), (1, expected))

    def test_strange(self) -> None:
        """A member with an unknown status and without address or tags is still listed."""
        outcome = self.members(found=[{"Name": "x", "Status": 99, "Tags": None}])
        self.assertEqual(outcome.out.decode().splitlines()[1].split(), ["x", ":0", "none", "unknown"])
