"""Follows the advice for certificates that are not valid yet, and for the expiring CA of a listener."""

import re

from tests import slow
from tests.agent.damage.deployment_case import DeploymentTestCase
from tests.agent.damage.deployments import ALONE, BY_HAND, Kind
from tests.net.tls.issued import authority, certificate_pem
from tests.providers.vault.vault_case import CONFIGURATION, VaultCase
from tests.remedies import follows
from txconsul.remedies import certificates, mesh


@slow
@follows(mesh.replace_early_certificate)
class EarlyCertificateTests(VaultCase):
    """The CA makes a certificate while the clocks are two hours ahead."""

    def change(self, **settings):
        present = self.done("GET", CONFIGURATION)
        self.done("PUT", CONFIGURATION, present | {"Config": present["Config"] | settings})

    def advised_setting(self, pattern, **early):
        """Make the certificate, and return the setting that the doctor names after C{pattern}."""
        self.skip_hours(2)
        self.change(**early)
        self.skip_hours(-2)
        self.cluster.advance(60)
        return re.search(rf"{pattern} another (\w+)", " ".join(self.actions()))[1]

    def actions(self):
        findings = self.done("GET", "/v1/txconsul/diagnosis")["Findings"] or ()
        return [finding["Action"] for finding in findings if finding["Problem"] == "early-certificate"]

    def assertRepaired(self):
        self.cluster.advance(60)
        self.assertEqual(self.actions(), [])
        self.assert_signs()

    def test_vaultRoot(self):
        """The setting for Vault replaces its root."""
        self.start(vault={})
        self.change(**{self.advised_setting("For Vault, set", RootPKIPath="early"): "right"})
        self.assertRepaired()

    def test_vaultIntermediate(self):
        """The advised setting replaces Vault's intermediate certificate."""
        self.start(vault={})
        self.change(**{self.advised_setting("file, set", PrivateKeyBits=384): 521})
        self.assertRepaired()

    def test_builtInRoot(self):
        """The setting for the built-in CA replaces its root."""
        self.start()
        self.change(**{self.advised_setting("or else", PrivateKeyBits=384): 521})
        self.assertRepaired()


@follows(certificates.replace_listener_authority)
class ListenerAuthorityTests(DeploymentTestCase):
    kind = Kind(BY_HAND, ALONE)

    @slow
    def test_noWarning(self):
        """An agent that verifies its HTTPS clients warns at no step of the advice, which first adds the new CA."""
        self.assertRegex(certificates.replace_listener_authority("HTTPS"), "^Add a new CA .* then remove the old CA")
        server, path = self.server, self.server.inputs / "https_ca"
        old, new = (certificate_pem(authority(name)[0]) for name in ("old", "new"))
        path.write_bytes(old)
        files = "".join(f'{name} = "{server.inputs / name}"\n' for name in ("cert_file", "key_file"))
        self.edit(
            server, "tls", "tls {\n", f'tls {{\nhttps {{\n{files}ca_file = "{path}"\nverify_incoming = true\n}}\n'
        )
        self.restart(server)
        for content, warnings in ((old + new, ()), (new, ()), (old, ("new-authority",))):
            path.write_bytes(content)
            self.reload(server)
            self.assertEqual(server.warnings, warnings)
