"""The settings of the provider C{vault}."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.providers.vault.settings import SERVICE_ACCOUNT_TOKEN, Login, Mount, VaultSettings, read_settings

LEAST = {"Address": "https://vault:8200/", "Token": "hunter2", "RootPKIPath": "/r/", "IntermediatePKIPath": "a/i"}


def read(environment: dict[str, str] | None = None, **changes: Any) -> VaultSettings:
    return read_settings({**LEAST, **changes}, True, environment or {})


def method(kind: str, **params: object) -> dict[str, Any]:
    return {"Token": None, "AuthMethod": {"Type": kind, "Params": params}}


class SettingsTests(SynchronousTestCase):
    """L{read_settings}."""

    def test_spellings(self) -> None:
        """The names of files mean the same as those of the API. A block may be a list of one, a boolean a string."""
        tls = {"CAFile": "a", "CAPath": "b", "CertFile": "c", "KeyFile": "d", "TLSServerName": "e"}
        login = {"Type": "jwt", "MountPath": "m", "Params": {"role": "x", "path": "p"}}
        api = read(Token="", AuthMethod=login, TLSSkipVerify=True, Namespace="n", RootPKINamespace="o", **tls)
        files = {
            "address": "https://vault:8200",
            "root_pki_path": "r",
            "intermediate_pki_path": "a/i/",
            "ca_file": "a",
            "ca_path": "b",
            "cert_file": "c",
            "key_file": "d",
            "tls_server_name": "e",
            "tls_skip_verify": "true",
            "namespace": "n",
            "root_pki_namespace": "o",
            "auth_method": [{"type": "jwt", "mount_path": "m", "params": [{"role": "x", "path": "p"}]}],
        }
        self.assertEqual(read_settings(files, True, {}), api)
        self.assertEqual((api.root, api.intermediate, api.unused), (Mount("o", "r"), Mount("n", "a/i"), ()))
        self.assertEqual(api.connection.login, Login("auth/m/login", {"role": "x"}, {"jwt": "p"}))
        self.assertEqual((api.connection.verify, read().connection.verify), (False, True))

    def test_logins(self) -> None:
        """
        Each Vault auth method gives a login with its path, the credentials from the settings, and the files for the
        others.
        """
        for kind, params, values, files in (
            ("approle", {"role_id": "a", "secret_id": "b"}, {"role_id": "a", "secret_id": "b"}, {}),
            ("approle", {"role_id_file_path": "a"}, {}, {"role_id": "a"}),
            ("kubernetes", {"role": "a"}, {"role": "a"}, {"jwt": SERVICE_ACCOUNT_TOKEN}),
            ("kubernetes", {"role": "a", "token_path": "b"}, {"role": "a"}, {"jwt": "b"}),
            ("jwt", {"role": "a", "jwt": "b"}, {"role": "a", "jwt": "b"}, {}),
        ):
            self.assertEqual(read(**method(kind, **params)).connection.login, (f"auth/{kind}/login", values, files))

    def test_environment(self) -> None:
        """C{VAULT_CACERT} and C{VAULT_NAMESPACE} supply defaults, and the setting C{CAFile} wins over its variable."""
        environment = {"VAULT_CACERT": "variable", "VAULT_NAMESPACE": "n"}
        self.assertEqual((read(environment).connection.ca_file, read(environment).root.namespace), ("variable", "n"))
        self.assertEqual(read(environment, CAFile="setting").connection.ca_file, "setting")

    def test_unused(self) -> None:
        """Settings without effect are listed."""
        login = method("jwt", role="a", path="b", remove_jwt_after_reading=True)
        unused = read(Adress="x", PrivateKey="k", LeafCertTTL="2h", **login).unused
        self.assertEqual(unused, ("Adress", "AuthMethod.Params.remove_jwt_after_reading", "PrivateKey"))

    def test_refused(self) -> None:
        """Errors name the setting, and no secret."""
        for changes, words in (
            ({"Address": None}, "Address must be the URL of Vault"),
            ({"Address": "vault:8200"}, "Address must be the URL of Vault"),
            ({"Address": "https://me:hunter2@vault:port"}, "Address must be the URL of Vault"),
            ({"Address": "unix:///"}, "Address must be the URL of Vault"),
            ({"Address": "unix:///a\0b"}, "Address must be the URL of Vault"),
            ({"Token": ["hunter2"]}, "'Token' expected type 'string'"),
            ({"IntermediatePKIPath": "r"}, "must be different"),
            ({"RootPKIPath": "../sys"}, "RootPKIPath is not a valid path"),
            ({"CertFile": "c"}, "CertFile and KeyFile must be set together"),
            ({"TLSSkipVerify": "no"}, "cannot parse 'TLSSkipVerify' as bool"),
            ({"Token": "", "AuthMethod": "hunter2"}, "'AuthMethod' expected a map"),
            (method("jwt", role=["hunter2"]), "AuthMethod.Params.role must be a string"),
            (method("aws"), 'auth method "aws" is not supported: use approle, kubernetes or jwt'),
            (method("approle"), "needs the parameter role_id_file_path"),
            (method("kubernetes", jwt="hunter2"), "needs the parameter role"),
            (method("jwt", role="a"), "needs the parameter path"),
        ):
            error = str(self.assertRaises(ValueError, read, **changes))
            self.assertIn(words, error)
            self.assertNotIn("hunter2", error)
        self.assertNotIn("hunter2", repr(read()))
