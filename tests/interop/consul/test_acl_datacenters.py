"""
Access control in two datacenters, of which a real Consul server leads one: as the primary, and as the other.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
from collections.abc import Callable
from typing import Any

from tests.interop.consul.beside_consul import BesideConsul
from tests.real.process import Answer

_ROOT = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"
_TOKENS = {"initial_management": _ROOT, "agent": _ROOT, "replication": _ROOT}
_ACL = {"acl": {"enabled": True, "enable_token_replication": True, "tokens": _TOKENS}}
_OTHER = {**_ACL, "server": True, "bootstrap": True, "datacenter": "dc2"}


class SecondaryConsulTests(BesideConsul):
    """Their server follows ours."""

    theirs = {**_OTHER, "primary_datacenter": "dc1"}
    ours = {**_ACL, "primary_datacenter": "dc1"}
    #: Names of the primary datacenter and of the other.
    names = ("dc1", "dc2")

    def sides(self) -> tuple[Callable[..., Answer], Callable[..., Answer]]:
        """The request functions of the primary datacenter and of the other."""
        return self.ask, self.ask_them

    def write(self, ask: Callable[..., Answer], path: str, **body: Any) -> Any:
        """Write something of access control, as soon as that can be."""
        made: list[Answer] = []

        def is_made() -> bool:
            made[:] = [ask("PUT", f"/v1/acl/{path}?token={_ROOT}", json.dumps(body))]
            return made[0].status == 200

        self.until(is_made)
        return made[0].json()

    def test_tokens(self) -> None:
        """Tokens of either datacenter are valid in both, except for local tokens."""
        primary, secondary = self.sides()
        one, other = self.names
        policy = self.write(secondary, "policy", Name="no-keys", Rules='key_prefix "" { policy = "deny" }')
        links = [{"ID": policy["ID"]}]
        # the secondary's own policy may not be replicated to it yet
        self.until(lambda: secondary("GET", f"/v1/acl/policy/name/no-keys?token={_ROOT}").status == 200)
        everywhere = self.write(secondary, "token", Policies=links)["SecretID"]
        for ask, name, far in ((primary, one, other), (secondary, other, one)):
            self.until(lambda ask=ask: b"lacks permission" in ask("GET", f"/v1/kv/a?token={everywhere}").body)
            local = self.write(ask, "token", Policies=links, Local=True)["SecretID"]
            self.assertEqual(ask("GET", f"/v1/kv/a?token={local}&dc={name}").status, 403)
            self.assertEqual(ask("GET", f"/v1/kv/a?token={local}&dc={far}").status, 404)

    def test_gateways(self) -> None:
        """The primary datacenter gets the mesh gateways of the other."""
        primary, _ = self.sides()
        path = f"/v1/internal/federation-states?token={_ROOT}"
        self.until(lambda: sorted(one["Datacenter"] for one in primary("GET", path).json()) == ["dc1", "dc2"])


class PrimaryConsulTests(SecondaryConsulTests):
    """Our server follows theirs."""

    theirs = {**_OTHER, "primary_datacenter": "dc2"}
    ours = {**_ACL, "primary_datacenter": "dc2"}
    names = ("dc2", "dc1")

    def sides(self) -> tuple[Callable[..., Answer], Callable[..., Answer]]:
        """See there."""
        return self.ask_them, self.ask
