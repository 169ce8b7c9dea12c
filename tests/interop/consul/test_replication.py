"""
Keys that a datacenter of ours copies from one of a real Consul server.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

from typing import Any

from tests.interop.consul.beside_consul import BesideConsul


class KeyReplicationTests(BesideConsul):
    """Their server is the source."""

    theirs = {"server": True, "bootstrap": True, "datacenter": "dc2"}
    ours = {"kv_replication": [{"prefix": "shared/", "source_datacenter": "dc2"}]}

    def copies(self) -> list[Any]:
        """Names, values and flags of the copies."""
        answer = self.ask("GET", "/v1/kv/shared/?recurse")
        return [(row["Key"], row["Value"], row["Flags"]) for row in answer.json()] if answer.status == 200 else []

    def test_follows(self) -> None:
        """Keys that are written and deleted at Consul are replicated to our datacenter, with their values and flags."""
        self.until(lambda: self.ask_them("PUT", "/v1/kv/shared/a?flags=7", "1").status == 200)
        self.ask_them("PUT", "/v1/kv/shared/b", "2")
        self.until(lambda: self.copies() == [("shared/a", "MQ==", 7), ("shared/b", "Mg==", 0)])
        self.ask_them("DELETE", "/v1/kv/shared/a")
        self.until(lambda: self.copies() == [("shared/b", "Mg==", 0)])
