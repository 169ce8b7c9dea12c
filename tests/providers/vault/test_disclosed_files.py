"""Who may choose which file a server sends to Vault, and where to."""

from pathlib import Path

from tests.providers.vault.vault_case import CONFIGURATION, VaultCase, settings

MANAGEMENT = "11111111-1111-1111-1111-111111111111"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT, "agent": MANAGEMENT}}


class DisclosedFileTests(VaultCase):
    """A cluster with ACLs logs in to Vault with the file C{role}. Beside that lies the file C{other}."""

    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        for name in ("role", "other"):
            (self.folder / name).write_text(name)

    def login(self, name):
        params = {"role_id_file_path": str(self.folder / name)}
        return {"Token": "", "AuthMethod": {"Type": "approle", "Params": params}}

    def change(self, changes, rules='operator = "write"', **configuration):
        """Start the cluster, and change its settings for Vault with a token that has these rules."""
        self.start(vault=self.login("role"), configuration={"acl": ACL, **configuration})
        self.done("PUT", f"/v1/acl/policy?token={MANAGEMENT}", {"Name": "operator", "Rules": rules})
        token = self.done("PUT", f"/v1/acl/token?token={MANAGEMENT}", {"Policies": [{"Name": "operator"}]})
        body = settings(**{**self.login("role"), **changes})
        return self.leader.ask("PUT", CONFIGURATION, body, {"X-Consul-Token": token["SecretID"]})

    def sent(self):
        return {request.document["role_id"] for request in self.vault.requests("login")}

    def test_otherFile(self):
        """With only C{operator:write}, another file is refused with the reason, and is not sent."""
        response = self.change(self.login("other"))
        self.assertEqual((response.status, self.sent()), (403, {"role"}))
        self.assertRegex(response.text, "'acl:write'.*unless servers have token_dirs")

    def test_otherAddress(self):
        """With only C{operator:write}, the same file cannot be sent to another address."""
        self.assertEqual(self.change({"Address": "http://vault:8201"}).status, 403)

    def test_unverifiedAddress(self):
        """With only C{operator:write}, the verification of Vault's certificate cannot be switched off."""
        self.assertEqual(self.change({"tls_skip_verify": True}).status, 403)

    def test_otherSetting(self):
        """A setting that does not concern the login needs only C{operator:write}."""
        self.assertEqual(self.change({"LeafCertTTL": "2h"}).status, 200)

    def test_loginWithoutFile(self):
        """A login that sends no file needs only C{operator:write}."""
        method = {"Type": "approle", "Params": {"role_id": "given"}}
        self.assertEqual(self.change({"AuthMethod": method}).status, 200)

    def test_invalid(self):
        """Invalid settings are refused as such, and not for a lack of permission."""
        self.assertIn("Address must be the URL of Vault", self.change({"Address": "vault"}).text)

    def test_aclWrite(self):
        """With C{acl:write} too, another file is sent."""
        response = self.change(self.login("other"), 'operator = "write" acl = "write"')
        self.assertEqual((response.status, self.sent()), (200, {"role", "other"}))

    def test_tokenDirs(self):
        """With C{token_dirs}, C{operator:write} is enough for another file of those directories."""
        response = self.change(self.login("other"), token_dirs=str(self.folder))
        self.assertEqual((response.status, self.sent()), (200, {"role", "other"}))
