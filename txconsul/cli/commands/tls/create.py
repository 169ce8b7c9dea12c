"""C{txconsul tls}: make certificates for agents, on this machine."""

from __future__ import annotations

import os
from ipaddress import IPv4Address, IPv6Address, ip_address

from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.go_error_messages import go_quoted
from txconsul.language.go.flags import BOOL, INT, LIST, STRING, Flag
lazy from txconsul.cli.commands.tls.certificates import CLIENT_AUTH, SERVER_AUTH, new_authority, read_authority, save

#: The default: five years.
_DAYS = 1825
#: What -days=0 means, as in Consul.
_DAYS_OF_ZERO = 365


@command(
    Flag("additional-name-constraint", LIST, "With -name-constraint: one more permitted domain. May be repeated."),
    Flag("cluster-id", STRING, "Add the name spiffe://ID.DOMAIN to the CA."),
    Flag("common-name", STRING, "Common name of the CA. By default Consul Agent CA and a number."),
    Flag("days", INT, "Number of days that the certificate is valid.", default=_DAYS),
    Flag("domain", STRING, "The agents' domain; the files are named after it.", default="consul"),
    Flag(
        "name-constraint",
        BOOL,
        "Allow only certificates for localhost, for names in -domain, and for those in -additional-name-constraint.",
    ),
    repeats_errors=True,
    error_prefix="Failed to parse args: ",
)
def create_ca(call: Call) -> None:
    """
    Usage: txconsul tls ca create [options]

      Makes a certificate authority for agents: DOMAIN-agent-ca.pem, which every
      agent needs, and DOMAIN-agent-ca-key.pem, which signs certificates. Keep the
      key away from the machines that agents run on, since it can make servers.

          $ txconsul tls ca create
          ==> Saved consul-agent-ca.pem
          ==> Saved consul-agent-ca-key.pem

      The command does not overwrite files.
    """
    flags, domain = call.flags, call.flags["domain"]
    certificate, key = f"{domain}-agent-ca.pem", f"{domain}-agent-ca-key.pem"
    for name in (certificate, key):
        if os.path.lexists(os.fsencode(name)):
            raise Failed(f"{name} already exists.")
    domains = [*flags["additional-name-constraint"], domain, "localhost"] if flags["name-constraint"] else []
    if not domains:
        call.warn_ignored("without -name-constraint", "additional-name-constraint")
    uri = f"spiffe://{flags['cluster-id']}.{domain}".lower() if flags["cluster-id"] else ""
    if flags["days"] < 0:
        raise Failed("-days must not be negative")
    with failing("Error creating the CA: a name is invalid", ValueError):
        pair = new_authority(flags["common-name"], flags["days"] or _DAYS_OF_ZERO, domains, uri)
    save(pair, certificate, key)
    call.print(f"==> Saved {certificate}")
    call.print(f"==> Saved {key}")


_DOMAIN = "#DOMAIN#"
#: The highest number in a file name.
_FILES_MAX = 10_000
_WARNING = """\
==> WARNING: Whoever has a server's certificate and key can become a server
    and read the whole state, all tokens and root keys included. Keep them as
    safe as the CA's key, and on machines of servers only."""


@command(
    Flag("additional-dnsname", LIST, "A further DNS name, beside localhost. May be repeated."),
    Flag("additional-ipaddress", LIST, "A further IP address, beside 127.0.0.1. May be repeated."),
    Flag("ca", STRING, f"The CA's certificate; {_DOMAIN} stands for -domain.", default=f"{_DOMAIN}-agent-ca.pem"),
    Flag("cli", BOOL, "Make a certificate for users of the HTTPS API."),
    Flag("client", BOOL, "Make a certificate for a client agent."),
    Flag("days", INT, "Number of days that the certificate is valid.", default=365),
    Flag("dc", STRING, "The agent's datacenter.", default="dc1"),
    Flag("domain", STRING, "The agents' domain.", default="consul"),
    Flag("key", STRING, f"The CA's key; {_DOMAIN} stands for -domain.", default=f"{_DOMAIN}-agent-ca-key.pem"),
    Flag("node", STRING, "With -server: add the name NODE.server.DC.DOMAIN."),
    Flag("server", BOOL, "Make a certificate for a server agent."),
    repeats_errors=True,
    error_prefix="Failed to parse args: ",
)
def create_certificate(call: Call) -> None:
    """
    Usage: txconsul tls cert create -server|-client|-cli [options]

      Makes a key, and a certificate that the CA of txconsul tls ca create
      signs. The file names have the next free number.

          $ txconsul tls cert create -server
          ==> WARNING: ...
          ==> Using consul-agent-ca.pem and consul-agent-ca-key.pem
          ==> Saved dc1-server-consul-0.pem
          ==> Saved dc1-server-consul-0-key.pem

      -server is for a server agent, -client for a client agent, and -cli for users
      of an HTTPS API that asks for certificates.
    """
    flags = call.flags
    for name in ("ca", "key"):
        call.required_flag(name, f"Please provide the {name}")
    kinds = [kind for kind in ("server", "client", "cli") if flags[kind]]
    if len(kinds) != 1:
        raise Failed("Please provide either -server, -client, or -cli")
    kind, domain, datacenter = kinds[0], flags["domain"], flags["dc"]
    if flags["node"] and kind != "server":
        raise Failed("-node requires -server")
    if flags["days"] < 1:
        raise Failed("-days must be at least 1")
    common_name = f"{kind}.{datacenter}.{domain}"
    names = [name.strip() for name in flags["additional-dnsname"] if name.strip()]
    if flags["node"]:
        names.append(f"{flags['node']}.{common_name}")
    addresses = [_parse_ip_address(address.strip()) for address in flags["additional-ipaddress"] if address.strip()]
    if kind != "cli":
        addresses.append(ip_address("127.0.0.1"))
    ca, key = (flags[name].replace(_DOMAIN, domain, 1) for name in ("ca", "key"))
    authority = read_authority(ca, key)
    if kind == "server":
        call.print(_WARNING)
    call.print(f"==> Using {ca} and {key}")
    usages = [] if kind == "cli" else [SERVER_AUTH, CLIENT_AUTH]
    with failing("Error creating the certificate: a name is invalid", ValueError):
        pair = authority.sign([*names, common_name, "localhost"], addresses, usages, common_name, flags["days"])
    files = _unused_file_names(f"{datacenter}-{kind}-{domain}")
    save(pair, *files)
    for name in files:
        call.print(f"==> Saved {name}")


def _parse_ip_address(text: str) -> IPv4Address | IPv6Address:
    try:
        return ip_address(text)
    except ValueError:
        raise Failed(f"-additional-ipaddress: {go_quoted(text)} is no IP address") from None


def _unused_file_names(prefix: str) -> tuple[str, str]:
    for number in range(_FILES_MAX + 1):
        files = f"{prefix}-{number}.pem", f"{prefix}-{number}-key.pem"
        if not any(os.path.lexists(os.fsencode(name)) for name in files):
            return files
    raise Failed("Could not find a filename that doesn't already exist")
