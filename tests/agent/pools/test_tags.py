"""Consul's tags: those of an agent, the data of a server, and the rules for members."""

import json
from ipaddress import ip_address
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.configuring import ConfigurationTestCase
from txconsul import __version__
from txconsul.agent.pools.tags import LANRules, WANRules, client_tags, server_tags
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of
from txconsul.serf.tags import TAGS_BYTES_MAX

ID = "11111111-2222-3333-4444-555555555555"
SERVER = {
    "role": "consul",
    "dc": "dc1",
    "id": ID,
    "port": "8300",
    "vsn": "2",
    "build": "1.21.4:abcdef12",
    "segment": "",
}
CLIENT = {"role": "node", "dc": "dc1", "id": ID, "build": "1.21.4:", "segment": ""}


def member(
    name: str = "a", status: MemberStatus = MemberStatus.ALIVE, host: str = "10.0.0.1", **tags: str | None
) -> Member:
    """Return a server with additional tags; None removes one."""
    found = {name: value for name, value in {**SERVER, **tags}.items() if value is not None}
    return Member(name, ip_address(host).packed, 8301, found, status, bytes([1, 5, 2, 2, 5, 4]))


def client(name: str = "a", **tags: str) -> Member:
    """Return a client agent."""
    return Member(name, b"\x0a\0\0\2", 8301, {**CLIENT, **tags}, MemberStatus.ALIVE, bytes([1, 5, 2, 2, 5, 4]))


class OwnTagsTests(ConfigurationTestCase):
    """The tags of this agent."""

    def configuration(self, **values: Any) -> AgentConfiguration:
        """Return a configuration, by default of a server."""
        return self.load(f"-config-file={self.write('a.json', json.dumps({'server': True, **values}))}")

    def test_server(self) -> None:
        """
        A server's gossip tags give its role, datacenter, ID, versions, features and ports. In the WAN pool, only
        C{wan_join_port} is left out.
        """
        tags = server_tags(self.configuration(ports={"grpc": 8502}), ID)
        self.assertEqual(
            tags,
            {
                "role": "consul",
                "dc": "dc1",
                "segment": "",
                "id": ID,
                "vsn": "2",
                "vsn_min": "2",
                "vsn_max": "3",
                "build": f"1.21.4:txconsul-{__version__}+tx",
                "port": "8300",
                "raft_vsn": "3",
                "acls": "0",
                "ft_fs": "1",
                "ft_si": "1",
                "wan_join_port": "8302",
                "grpc_port": "8502",
                "grpc_tls_port": "8503",
            },
        )
        wide = server_tags(self.configuration(ports={"grpc": 8502}), ID, wan=True)
        del tags["wan_join_port"]
        self.assertEqual(wide, tags)

    def test_asConfigured(self) -> None:
        """Tags of optional features exist only if these are enabled."""
        for values, said, unsaid in (
            ({"ports": {"serf_wan": -1, "grpc_tls": -1}}, {}, {"wan_join_port", "grpc_port", "grpc_tls_port"}),
            ({"bootstrap": True}, {"bootstrap": "1"}, {"expect"}),
            ({"protocol": 3}, {"vsn": "3", "vsn_min": "2", "vsn_max": "3"}, set()),
            ({"bootstrap_expect": 1}, {"bootstrap": "1"}, {"expect"}),
            ({"bootstrap_expect": 3}, {"expect": "3"}, {"bootstrap"}),
            ({"tls": {"internal_rpc": {"ca_path": "x"}}}, {"use_tls": "1"}, set()),
            ({"tls": {"https": {"ca_path": "x"}}}, {}, {"use_tls"}),
            ({"acl": {"enabled": True}}, {"acls": "1"}, {"use_tls"}),
        ):
            tags = server_tags(self.configuration(**values), ID)
            self.assertEqual({name: tags.get(name) for name in said}, said)
            self.assertFalse(set(tags) & unsaid, values)

    def test_primary(self) -> None:
        """Both pools show a server's primary datacenter, and whether its configuration names it."""
        for values, wanted in (
            ({}, ("dc1", False)),
            ({"primary_datacenter": ""}, ("dc1", False)),
            ({"primary_datacenter": "dc1"}, ("dc1", True)),
            ({"primary_datacenter": "DC2"}, ("dc2", True)),
            ({"acl_datacenter": "dc2"}, ("dc2", True)),
        ):
            for wan in (False, True):
                found = server_of(member(**server_tags(self.configuration(**values), ID, wan=wan)))
                self.assertEqual((found.primary_datacenter, found.names_primary), wanted)
        self.assertEqual(server_of(member()).primary_datacenter, "")

    def test_size(self) -> None:
        """The tags fit into a gossip message with the longest names of datacenters."""
        configuration = self.configuration(
            datacenter="a" * 64,
            primary_datacenter="b" * 64,
            read_replica=True,
            ports={"grpc": 18502, "grpc_tls": 18503, "server": 18300, "serf_wan": 18302},
            tls={"internal_rpc": {"ca_path": "x"}},
        )
        self.assertLess(len(msgspec.msgpack.encode(server_tags(configuration, ID))), TAGS_BYTES_MAX - 32)

    def test_client(self) -> None:
        """A client has fewer tags, and optionally its reconnect timeout."""
        tags = client_tags(self.configuration(server=False, advertise_reconnect_timeout="10m"), ID)
        self.assertEqual(
            tags,
            {
                "role": "node",
                "dc": "dc1",
                "segment": "",
                "id": ID,
                "vsn": "2",
                "vsn_min": "2",
                "vsn_max": "3",
                "build": f"1.21.4:txconsul-{__version__}",
                "rc_tm": "10m0s",
            },
        )
        self.assertNotIn("rc_tm", client_tags(self.configuration(server=False), ID))

    def test_ownAreRead(self) -> None:
        """A server's own tags are recognized as those of a server."""
        it = self.configuration(bootstrap_expect=3)
        found = server_of(member(**server_tags(it, ID)))
        assert found is not None
        self.assertEqual((found.expect, found.bootstrap, found.raft_version), (3, False, 3))
        self.assertEqual(
            (found.build, ".".join(map(str, found.release))), ((1, 21, 4), __version__.partition(".dev")[0])
        )
        self.assertEqual((found.wan_join_port, found.grpc_tls_port), (8302, 8503))
        self.assertEqual(found.flags, dict.fromkeys(("fs", "si", "tx"), 1))


class ServerPartsTests(SynchronousTestCase):
    """The data of a server from its tags."""

    def test_read(self) -> None:
        """L{server_of} converts a member's name, address, status and tags into the matching fields of a server."""
        found = server_of(
            member(
                "a.dc1",
                MemberStatus.FAILED,
                "fd00::1",
                bootstrap="1",
                expect="3",
                use_tls="1",
                nonvoter="1",
                raft_vsn="3",
                wan_join_port="8302",
                grpc_port="0",
                grpc_tls_port="8503",
                ft_si="1",
                sl_alpha="[::1]:8303",
            )
        )
        assert found is not None
        self.assertEqual((found.name, found.short_name, found.id, found.datacenter), ("a.dc1", "a", ID, "dc1"))
        self.assertEqual((found.host, found.port, found.address), ("fd00::1", 8300, "[fd00::1]:8300"))
        self.assertEqual((found.wan_join_port, found.lan_join_port), (8302, 8301))
        self.assertEqual((found.grpc_port, found.grpc_tls_port), (0, 8503))
        self.assertEqual((found.bootstrap, found.expect, found.use_tls, found.read_replica), (True, 3, True, True))
        self.assertEqual((found.build, found.version, found.raft_version), ((1, 21, 4), 2, 3))
        self.assertEqual((found.status, found.flags, found.segment), (MemberStatus.FAILED, {"si": 1}, ""))

    def test_notOne(self) -> None:
        """A member with another role, or with an invalid tag, is not a server."""
        for wrong in (
            {"role": "node"},
            {"role": None},
            {"port": None},
            {"port": "http"},
            {"port": "83 00"},
            {"port": "9" * 19},
            {"vsn": None},
            {"expect": "many"},
            {"wan_join_port": ""},
            {"raft_vsn": "three"},
            {"build": "newest"},
            {"build": None},
            {"grpc_port": "-1"},
            {"grpc_port": "x", "grpc_tls_port": "0"},
            {"sl_alpha": "somewhere"},
            {"ft_si": "yes"},
        ):
            self.assertIsNone(server_of(member(**wrong)), wrong)

    @given(st.dictionaries(st.sampled_from([*SERVER, "expect", "ft_x", "sl_x", "grpc_port", "raft_vsn"]), st.text()))
    def test_anything(self, tags: dict[str, str]) -> None:
        """
        For any tags, L{server_of} returns C{None} or a server with the tagged port, and L{LANRules.refuse} raises
        nothing.
        """
        found = server_of(member(**tags))
        self.assertTrue(found is None or found.port == int(SERVER["port"] if "port" not in tags else tags["port"]))
        self.assertIsInstance(LANRules("dc1", ID, "a").refuse([member(**tags)]), str)


class RulesTests(SynchronousTestCase):
    """The rules for members."""

    def test_lan(self) -> None:
        """
        In the LAN pool, only agents of the datacenter with unique ids are accepted, without features of Consul
        Enterprise.
        """
        rules = LANRules("dc1", "own", "me")
        for members, wanted in (
            ([member(), client("b", id="other")], ""),
            ([member(id="own")], "Member 'a' has conflicting node ID 'own' with this agent's ID"),
            ([member("ME", id="own")], ""),
            ([member("b", MemberStatus.LEFT, id="own")], ""),
            ([member("b"), member("c")], f"Member 'c' has conflicting node ID '{ID}' with member 'b'"),
            ([member("b", MemberStatus.LEFT), member("c")], ""),
            ([member("me"), member("c")], ""),
            ([member("b", build="0.8.4"), member("c")], ""),
            ([member("b", id=""), member("c", id="")], ""),
            ([member(dc="dc2")], "Member 'a' part of wrong datacenter 'dc2'"),
            ([client(dc="")], "Member 'a' part of wrong datacenter ''"),
            ([member(role="web", dc="dc2")], ""),
            ([member(ap="x")], "Member 'a' part of partition 'x'; Partitions are a Consul Enterprise feature"),
            ([client(fips="1")], "Member 'a' is FIPS Consul; FIPS Consul is only available in Consul Enterprise"),
            (
                [member(segment="x")],
                "Member 'a' part of segment 'x'; Network Segments are a Consul Enterprise feature",
            ),
        ):
            self.assertEqual(rules.refuse(members), wanted)

    def test_wan(self) -> None:
        """In the WAN pool, servers of all datacenters are accepted, unless federation is disabled."""
        rules = WANRules("dc1")
        self.assertEqual(rules.refuse([member("a.dc1"), member("b.dc2", dc="dc2")]), "")
        self.assertEqual(rules.refuse([client("c")]), "Member 'c' is not a server")
        rules.alone = True
        self.assertEqual(
            rules.refuse([member("a.dc1"), member("b.dc2", dc="dc2")]),
            "Member 'b.dc2' part of wrong datacenter 'dc2'; WAN federation is disabled",
        )
