"""
The settings of a certificate authority of the mesh: lifetimes and key types.

Operators provide a map, in a file or over HTTP, which is stored unchanged; each provider reads its own settings. As in
Consul, names are case-insensitive, and numbers may be strings.

Source: "Connect CA configuration" in Consul's documentation, and the errors of Consul 1.21.4 for invalid settings.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import isfinite
from typing import Any

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.language.duration import HOUR, format_duration, parse_duration
from txconsul.language.go.quote import quote

#: Consul's providers: the servers themselves, HashiCorp's Vault, or AWS Private CA.
PROVIDERS = ("consul", "vault", "aws-pca")
#: The settings of the provider C{vault}, beside those of all authorities.
VAULT_NAMES = (
    *("Address", "Token", "AuthMethod", "Namespace"),
    *("RootPKIPath", "RootPKINamespace", "IntermediatePKIPath", "IntermediatePKINamespace"),
    *("CAFile", "CAPath", "CertFile", "KeyFile", "TLSServerName", "TLSSkipVerify"),
)

_DAY = 24 * HOUR
#: The default lifetime of intermediate certificates, in ns.
INTERMEDIATE_TTL = 365 * _DAY
_LEAF_TTL_MIN, _LEAF_TTL_MAX = HOUR, 365 * _DAY
#: The renewal of intermediate certificates is checked every hour; three hours leave enough time for it.
_INTERMEDIATE_TTL_MIN = 3 * HOUR
#: The shortest lifetime that AWS supports is a day.
_AWS_LEAF_TTL_MIN = _DAY
_KEY_BITS = {"ec": (224, 256, 384, 521), "rsa": (2048, 4096)}


class BadCASettings(InvalidRequest):
    """The settings are invalid."""


class AuthoritySettings(msgspec.Struct, frozen=True, kw_only=True):
    """
    @ivar leaf_cert_ttl: the lifetime of leaf certificates, in ns; likewise the others.
    @ivar private_key: the authority's own key, as PEM, if the operator provides one; C{root_cert} is its certificate.
    @ivar private_key_type: C{ec} or C{rsa}.
    @ivar csr_max_per_second: the limit of signed certificates per second; 0 for none.
    @ivar csr_max_concurrent: the limit of concurrent signatures if the first limit is 0; 0 for none.
    """

    leaf_cert_ttl: int = 3 * _DAY
    intermediate_cert_ttl: int = INTERMEDIATE_TTL
    root_cert_ttl: int = 10 * 365 * _DAY
    private_key_type: str = "ec"
    private_key_bits: int = 256
    csr_max_per_second: float = 50.0
    csr_max_concurrent: int = 0
    private_key: str = ""
    root_cert: str = ""

    @classmethod
    def read(cls, config: Mapping[str, object] | None) -> AuthoritySettings:
        """
        Read the settings that all providers have in common.

        @raise BadCASettings: values have the wrong type; the message lists all of them.
        """
        values: dict[str, Any] = {}
        problems: list[str] = []
        for name, value in (config or {}).items():
            known = _FIELDS.get(name.lower())
            if known is None or value is None:
                continue
            field, label, read = known
            try:
                values[field] = read(value)
            except ValueError as error:
                problems.append(f"* error decoding '{label}': {error}")
        if problems:
            raise BadCASettings(f"error decoding config: {len(problems)} error(s) decoding:\n\n" + "\n".join(problems))
        return cls(**values)

    def check(self) -> None:
        """@raise BadCASettings: the settings are inconsistent."""
        root, intermediate, leaf = self.root_cert_ttl, self.intermediate_cert_ttl, self.leaf_cert_ttl
        if root < intermediate:
            raise BadCASettings(
                "root cert TTL is set and is not greater than intermediate cert ttl."
                f" root cert ttl: {format_duration(root)}, intermediate cert ttl: {format_duration(intermediate)}"
            )
        if leaf < _LEAF_TTL_MIN:
            raise BadCASettings(f"leaf cert TTL must be greater or equal than {format_duration(_LEAF_TTL_MIN)}")
        if leaf > _LEAF_TTL_MAX:
            raise BadCASettings(f"leaf cert TTL must be less than {format_duration(_LEAF_TTL_MAX)}")
        if intermediate < _INTERMEDIATE_TTL_MIN:
            hours = _INTERMEDIATE_TTL_MIN // HOUR
            raise BadCASettings(f"Intermediate Cert TTL must be greater or equal than {hours}h")
        if intermediate < 3 * leaf:  # it is part of the chain of its leaf certificates, and must outlive them
            least = format_duration(3 * leaf)
            raise BadCASettings(f"Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={least}).")
        known = _KEY_BITS.get(self.private_key_type)
        if known is None:
            raise BadCASettings("private key type must be either 'ec' or 'rsa'")
        if self.private_key_bits not in known:
            if self.private_key_type == "ec":
                raise BadCASettings("EC key length must be one of (224, 256, 384, 521) bits")
            raise BadCASettings("RSA key length must be 2048 or 4096 bits")


def settings_for(provider: str, config: Mapping[str, object] | None, primary: bool = True) -> AuthoritySettings:
    """
    Read and validate the settings of a provider.

    @param provider: one of L{PROVIDERS}.
    @param primary: whether this is the primary datacenter.
    @raise BadCASettings: they are invalid.
    """
    settings = AuthoritySettings.read(config)
    if provider == "consul" and settings.root_cert and not settings.private_key:
        raise BadCASettings("must provide a private key when providing a root cert")
    if provider == "vault":
        _check_vault(config or {}, primary)
    settings.check()
    if provider == "aws-pca":
        _check_aws(settings)
    return settings


def changes_key(first: Mapping[str, object] | None, second: Mapping[str, object] | None) -> bool:
    """Whether two configurations ask for different types or sizes of keys."""
    one, other = AuthoritySettings.read(first), AuthoritySettings.read(second)
    return (one.private_key_type, one.private_key_bits) != (other.private_key_type, other.private_key_bits)


def plain_name(name: str) -> str:
    """
    What the spellings of a setting have in common.

    >>> plain_name("RootPKIPath") == plain_name("root_pki_path")
    True
    """
    return name.lower().replace("_", "")


def with_api_names(provider: str, config: dict[str, Any] | None) -> dict[str, Any] | None:
    """
    The settings of C{vault} with C{RootPKIPath} for C{root_pki_path}, and so on: Consul's servers would not read the
    spelling of files in the replicated state, except C{auth_method}. The settings of other providers are unchanged.
    """
    if provider != "vault" or config is None:
        return config
    labels = {plain_name(label): label for label in (*VAULT_NAMES, *(label for _, label, _ in _FIELDS.values()))}
    return {
        labels.get(plain_name(name), name) if "_" in name and name != "auth_method" else name: value
        for name, value in config.items()
    }


def _check_vault(config: Mapping[str, object], primary: bool) -> None:
    names = {plain_name(name) for name, value in config.items() if value}
    has_method = any(plain_name(name) == "authmethod" and value is not None for name, value in config.items())
    if "token" not in names and not has_method:
        raise BadCASettings("must provide a Vault token or configure a Vault auth method")
    if "token" in names and has_method:
        raise BadCASettings("only one of Vault token or Vault auth method can be provided, but not both")
    if primary and "rootpkipath" not in names:
        raise BadCASettings("must provide a valid path to a root PKI backend")
    if "intermediatepkipath" not in names:
        raise BadCASettings("must provide a valid path for the intermediate PKI backend")


def _check_aws(settings: AuthoritySettings) -> None:
    if settings.private_key_type == "ec" and settings.private_key_bits != 256:
        bits = settings.private_key_bits
        raise BadCASettings(f"AWS PCA only supports P256 EC curve, keyBits of {bits} configured")
    if settings.leaf_cert_ttl < _AWS_LEAF_TTL_MIN:
        raise BadCASettings(
            "AWS PCA doesn't support certificates that are valid for less than 24 hours, LeafTTL of"
            f" {format_duration(settings.leaf_cert_ttl)} configured"
        )


def _read_duration(value: object) -> int:
    if isinstance(value, str):
        return parse_duration(value)
    return _read_integer(value)


def _read_integer(value: object) -> int:
    return int(_read_number(value))


def _read_number(value: object) -> float:
    if isinstance(value, str):
        string = value
        try:
            value = float(string or 0)
        except ValueError:
            raise ValueError(f"cannot parse {quote(string)} as a number") from None
    if isinstance(value, float) and not isfinite(value):
        raise ValueError(f"{value} is not a finite number")
    if isinstance(value, int | float):
        return value
    raise ValueError("not a number")


def _read_string(value: object) -> str:
    if isinstance(value, str):
        return value
    raise ValueError("not a string")


def is_common_setting(name: str) -> bool:
    """Whether all authorities have a setting with this name."""
    return name.lower() in _FIELDS


#: By name in lower case: the field, the name for errors, and the function that reads it.
_FIELDS: dict[str, tuple[str, str, Callable[[object], object]]] = {
    label.lower(): (field, label, read)
    for field, label, read in (
        ("leaf_cert_ttl", "LeafCertTTL", _read_duration),
        ("intermediate_cert_ttl", "IntermediateCertTTL", _read_duration),
        ("root_cert_ttl", "RootCertTTL", _read_duration),
        ("private_key_type", "PrivateKeyType", _read_string),
        ("private_key_bits", "PrivateKeyBits", _read_integer),
        ("csr_max_per_second", "CSRMaxPerSecond", _read_number),
        ("csr_max_concurrent", "CSRMaxConcurrent", _read_integer),
        ("private_key", "PrivateKey", _read_string),
        ("root_cert", "RootCert", _read_string),
    )
}
