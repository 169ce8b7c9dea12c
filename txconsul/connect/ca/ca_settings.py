"""
The settings of a certificate authority of the mesh: lifetimes and key types.

Operators provide a map, in a file or over HTTP, which is stored unchanged; each provider reads its own settings. As in
Consul, the map is decoded weakly.

Source: "Connect CA configuration" in Consul's documentation, and the errors of Consul 1.21.4 for invalid settings.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import sha256
from math import isfinite
from typing import Annotated, Any

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.language.duration import HOUR, format_duration
from txconsul.records.base import DURATION_INPUT, Record
from txconsul.records.field_declarations import fields_of
from txconsul.records.weak_decode import DecodedConfig, folded, plain_name, read_config

#: Consul's providers: the servers themselves, HashiCorp's Vault, or AWS Private CA.
PROVIDERS = ("consul", "vault", "aws-pca")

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


class AuthoritySettings(Record, frozen=True, kw_only=True):
    """
    @ivar leaf_cert_ttl: the lifetime of leaf certificates, in ns; likewise the others.
    @ivar private_key: the authority's own key, as PEM, if the operator provides one; C{root_cert} is its certificate.
    @ivar private_key_type: C{ec} or C{rsa}.
    @ivar csr_max_per_second: the limit of signed certificates per second; 0 for none.
    @ivar csr_max_concurrent: the limit of concurrent signatures if the first limit is 0; 0 for none.
    @ivar skip_validate: whether the lifetimes and the key may be outside the usual limits.
    """

    leaf_cert_ttl: Annotated[int, DURATION_INPUT] = 3 * _DAY
    intermediate_cert_ttl: Annotated[int, DURATION_INPUT] = INTERMEDIATE_TTL
    root_cert_ttl: Annotated[int, DURATION_INPUT] = 10 * 365 * _DAY
    private_key_type: str = "ec"
    private_key_bits: int = 256
    csr_max_per_second: float = 50.0
    csr_max_concurrent: int = 0
    private_key: str = ""
    root_cert: str = ""
    skip_validate: bool = False

    @classmethod
    def read(cls, config: Mapping[str, object] | None) -> AuthoritySettings:
        """
        Read the settings that all providers have in common.

        @raise BadCASettings: values have the wrong type; the message lists all of them.
        """
        settings = valid_settings(read_config(cls, config))
        if not isfinite(settings.csr_max_per_second):
            return msgspec.structs.replace(settings, csr_max_per_second=0.0)
        return settings

    def check(self) -> None:
        """@raise BadCASettings: the settings are inconsistent."""
        root, intermediate, leaf = self.root_cert_ttl, self.intermediate_cert_ttl, self.leaf_cert_ttl
        if self.skip_validate and leaf > 0:
            return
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


class VaultAuthMethod(Record, frozen=True):
    """How the servers log in to Vault."""

    type: str = ""
    mount_path: str = ""
    params: dict[str, Any] | None = None


class VaultConfig(Record, frozen=True):
    """The settings of the provider C{vault}, beside those of all authorities."""

    address: str = ""
    token: str = ""
    auth_method: VaultAuthMethod | None = None
    namespace: str = ""
    root_path: str = msgspec.field(name="RootPKIPath", default="")
    root_namespace: str = msgspec.field(name="RootPKINamespace", default="")
    intermediate_path: str = msgspec.field(name="IntermediatePKIPath", default="")
    intermediate_namespace: str = msgspec.field(name="IntermediatePKINamespace", default="")
    ca_file: str = ""
    ca_path: str = ""
    cert_file: str = ""
    key_file: str = ""
    tls_server_name: str = ""
    tls_skip_verify: bool = False

    def __repr__(self) -> str:
        return "<VaultConfig>"


def read_vault_config(config: Mapping[str, object] | None) -> DecodedConfig[VaultConfig]:
    """Decode the settings of C{vault}, in the spelling of the HTTP API or in that of files."""
    return read_config(VaultConfig, config, any_underscores=True)


def valid_settings[R: Record](decoded: DecodedConfig[R]) -> R:
    """
    Return decoded settings.

    @raise BadCASettings: values have the wrong type; the message lists all of them.
    """
    try:
        return decoded.valid()
    except InvalidRequest as error:
        raise BadCASettings(str(error)) from None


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
        _check_vault(valid_settings(read_vault_config(config)), primary)
    settings.check()
    if provider == "aws-pca":
        _check_aws(settings)
    return settings


def exceeds_limits(config: Mapping[str, object] | None) -> bool:
    """Return whether settings can be read, but have lifetimes or a key that L{AuthoritySettings.check} refuses."""
    try:
        settings = AuthoritySettings.read(config)
    except BadCASettings:
        return False
    try:
        settings.check()
    except BadCASettings:
        return True
    return False


def state_id(settings: AuthoritySettings, is_primary: bool) -> str:
    """Return the ID of the built-in authority's key in the state. It is Consul's, whose servers read that state."""
    return _hashed_id(settings, f"{settings.private_key_type},{settings.private_key_bits},{str(is_primary).lower()}")


def old_state_ids(settings: AuthoritySettings, is_primary: bool) -> list[str]:
    """Return the IDs that older releases of Consul used, the latest first. The oldest had no secondary authorities."""
    oldest = [f"{settings.private_key},{settings.root_cert}"] if is_primary else []
    return [_hashed_id(settings, str(is_primary).lower()), *oldest]


def _hashed_id(settings: AuthoritySettings, rest: str) -> str:
    seed = f"{settings.private_key},{settings.root_cert},{rest}"
    return sha256(seed.encode("utf-8", "surrogateescape")).digest().hex(":")


def changes_key(first: Mapping[str, object] | None, second: Mapping[str, object] | None) -> bool:
    """Whether two configurations ask for different types or sizes of keys."""
    one, other = AuthoritySettings.read(first), AuthoritySettings.read(second)
    return (one.private_key_type, one.private_key_bits) != (other.private_key_type, other.private_key_bits)


def with_api_names(provider: str, config: dict[str, Any] | None) -> dict[str, Any] | None:
    """
    Rename Vault settings from the spelling of files (C{root_pki_path}) to that of the API (C{RootPKIPath}), since
    Consul's servers read only the latter, except for C{auth_method}. Other providers' settings are unchanged.
    """
    if provider != "vault" or config is None:
        return config
    labels = {plain_name(field.wire): field.wire for field in (*fields_of(VaultConfig), *fields_of(AuthoritySettings))}
    return {
        labels.get(plain_name(name), name) if "_" in name and name != "auth_method" else name: value
        for name, value in config.items()
    }


def _check_vault(config: VaultConfig, primary: bool) -> None:
    if not config.token and config.auth_method is None:
        raise BadCASettings("must provide a Vault token or configure a Vault auth method")
    if config.token and config.auth_method is not None:
        raise BadCASettings("only one of Vault token or Vault auth method can be provided, but not both")
    if primary and not config.root_path:
        raise BadCASettings("must provide a valid path to a root PKI backend")
    if not config.intermediate_path:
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


def is_common_setting(name: str) -> bool:
    """Whether all authorities have a setting with this name."""
    return any(folded(name) == folded(field.wire) for field in fields_of(AuthoritySettings))
