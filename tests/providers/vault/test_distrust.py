"""Locking out the certificates of a root in Vault."""

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.providers.vault.vault_case import VaultCase


@slow
class DistrustTests(VaultCase):
    def test_afterSetConfig(self) -> None:
        """C{replace-key} refuses and names the steps. After them, only a new root from another engine is trusted."""
        self.start(vault={})
        old = self.root()
        self.assert_signs()
        self.assertRegex(run_ca(self, self.cluster, self.leader, *LOCK_OUT).err, "set-config.*connect ca distrust")
        self.configure(RootPKIPath="next")
        self.assertEqual(run_ca(self, self.cluster, self.leader, "distrust").status, 0)
        self.skip_hours(2)
        self.cluster.advance(60)  # the leader compares its root with Vault's
        [root] = self.done("GET", "/v1/connect/ca/roots")["Roots"]
        self.assertNotEqual(root["ID"], old["ID"])
        self.assert_signs()
