"""The block C{transports}, which only txconsul has."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.setting_declaration import Section, setting

#: The keys of the block.
LINKS = ("lan", "rpc", "wan", "clients")
DEFAULT_TRANSPORT = "direct"
#: This setting selects that transport for the link C{wan}.
FEDERATION_KEY, FEDERATION_TRANSPORT = "connect.enable_mesh_gateway_wan_federation", "mesh-gateway"

#: The name of a transport or of an option. Errors quote no other words, because a URL may contain a password.
NAME = re.compile(r"\w[\w.-]*", re.ASCII)
_SECRET_KEY = re.compile("key|token|secret|pass|auth|credential", re.IGNORECASE)


class TransportChoice(NamedTuple):
    """The name of a transport, and its options."""

    name: str
    options: dict[str, str]


def may_be_secret(key: str, value: str) -> bool:
    """Whether an option is named like a secret, or is a URL."""
    return bool(_SECRET_KEY.search(key)) or "://" in value


def hide_secrets(text: str, options: Mapping[str, str]) -> str:
    """
    Remove secret values, and the passwords and queries of URLs, from a plugin's error.

    >>> hide_secrets("bad: http://me:s3cret@proxy, t0ken", {"url": "http://me:s3cret@proxy", "token": "t0ken"})
    'bad: http://me:hidden@proxy, hidden'
    """
    for key, value in options.items():
        if may_be_secret(key, "") and not key.endswith(("file", "path")):
            secrets = [value]
        else:
            credentials = value.rpartition("@")[0].split("://", 1)[-1]
            secrets = [credentials.split(":", 1)[-1], value.partition("?")[2] if "://" in value else ""]
        for form in (form for secret in secrets if secret for form in (secret, repr(secret)[1:-1])):
            text = re.sub(rf"(?<!\w){re.escape(form)}(?!\w)", "hidden", text)
    return text


def parse_choice(text: str, noun: str = "transport") -> TransportChoice:
    """
    Parse C{NAME key=value ...}, with the quotes of a shell.

    @param noun: what the name stands for.
    @raise ValueError: it has another form. The text contains no value of an option.

    >>> parse_choice("relay url=http://relay/?a=b note='two words'")
    TransportChoice(name='relay', options={'url': 'http://relay/?a=b', 'note': 'two words'})
    """
    try:
        name, *words = shlex.split(text) or [""]
    except ValueError:
        raise ValueError("a quote is not closed, or a backslash is at the end") from None
    if not NAME.fullmatch(name):
        raise ValueError(f"the value must begin with the name of a {noun}")
    options: dict[str, str] = {}
    for number, word in enumerate(words, 1):
        key, separator, value = word.partition("=")
        if not separator or not NAME.fullmatch(key):
            # After a secret, the word may be the rest of it.
            can_quote = NAME.fullmatch(word) and not any(may_be_secret(*option) for option in options.items())
            raise ValueError(f"{name}: option {repr(word) if can_quote else number} is not of the form key=value")
        if key in options:
            raise ValueError(f"{name}: option {key!r} is given twice")
        options[key] = value
    return TransportChoice(name, options)


def installed_transports(plugins: Iterable[object] = ()) -> str:
    """The end of each error about a transport. @param plugins: those that a program gave to its agent."""
    from txconsul.system.process.plugin_loading import TRANSPORTS

    return f"installed transports: {', '.join(TRANSPORTS.including(plugins).names())}"


def federates_through_gateways(values: MergedValues) -> bool:
    """Whether L{FEDERATION_KEY} takes effect. Gateways route only TLS, so it needs a certificate and a CA."""

    def is_set(key: str) -> bool:
        own = values.get(f"tls.internal_rpc.{key}")
        return bool(values.string(f"tls.defaults.{key}") if own is None else own)

    return values.flag(FEDERATION_KEY) and is_set("cert_file") and (is_set("ca_file") or is_set("ca_path"))


def _transport_of_federation(values: MergedValues) -> dict[str, object]:
    key = "transports.wan"
    name = parse_choice(values.string(key)).name
    if name == FEDERATION_TRANSPORT:
        values.refuse_if(not values.flag(FEDERATION_KEY), f"{key}: {name} requires '{FEDERATION_KEY} = true'", key)
        return {}
    is_enabled = federates_through_gateways(values)
    values.refuse_if(
        is_enabled and name != DEFAULT_TRANSPORT, f"{key}: {name} is incompatible with '{FEDERATION_KEY} = true'", key
    )
    return {"wan": FEDERATION_TRANSPORT} if is_enabled else {}


class Transports(Section, frozen=True, kw_only=True):
    """C{transports}: for each link, C{NAME key=value ...}."""

    lan: str = setting("[Transport](transports.md) of LAN gossip.", default=DEFAULT_TRANSPORT)
    rpc: str = setting("Transport of the server port: Raft and calls inside the datacenter.", default=DEFAULT_TRANSPORT)
    wan: str = setting("Transport of WAN gossip and of calls to other datacenters.", default=DEFAULT_TRANSPORT)
    clients: str = setting("Transport of the listeners for HTTP, DNS and gRPC.", default=DEFAULT_TRANSPORT)

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        for link in LINKS:
            key = f"transports.{link}"
            if values.string(key) == DEFAULT_TRANSPORT:
                continue
            try:
                parse_choice(values.string(key))
            except ValueError as error:
                raise values.refusal(f"{key}: {error}; {installed_transports()}", key) from None
        return _transport_of_federation(values)

    @property
    def are_default(self) -> bool:
        """Whether all links use the default network."""
        return all(getattr(self, link) == DEFAULT_TRANSPORT for link in LINKS)

    def choice(self, link: str) -> TransportChoice:
        """The transport of a link."""
        return parse_choice(getattr(self, link))
