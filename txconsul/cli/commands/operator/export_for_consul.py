"""C{txconsul operator export-for-consul}."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.commands.env import secured_directory, unreadable
from txconsul.language.go.flags import STRING, Flag
from txconsul.net.os_errors import file_error
from txconsul.system.owners import as_owner

if TYPE_CHECKING:
    from txconsul.agent.secure.agent_file import AgentFile
    from txconsul.records.secure.setup import Credentials

#: The life of a server's exported certificate, as with C{consul tls cert create}.
SERVER_SECONDS = 365 * 86400
_CA, _CA_KEY, _CERTIFICATE, _KEY = "consul-agent-ca.pem", "consul-agent-ca-key.pem", "agent.pem", "agent-key.pem"

_CONFIGURATION = """\
node_name          = {node_name}
node_id            = {node_id}
datacenter         = {datacenter}
primary_datacenter = {primary}
domain             = {domain}
server             = {server}
data_dir           = {data_dir}
retry_join         = {lan}
retry_join_wan     = {wan}
encrypt            = {encrypt}

tls {{
  internal_rpc {{
    ca_file                = {ca}
    cert_file              = {certificate}
    key_file               = {key}
    verify_incoming        = true
    verify_outgoing        = true
    verify_server_hostname = true
  }}
  https {{
    cert_file = {certificate}
    key_file  = {key}
  }}
}}

acl {{
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
  enable_token_replication = {server}
  tokens {{
{tokens}
  }}
}}

connect {{
  enabled = true
}}

ports {{
  grpc = 8502
}}
"""


@command(
    Flag("data-dir", STRING, "The agent's data `directory`. Default: ./txconsul-data, else /var/lib/txconsul."),
    arguments=1,
)
def run(call: Call) -> None:
    """
    Usage: txconsul operator export-for-consul [options] DIRECTORY

      Writes ordinary files with which Consul takes the place of this machine's
      secured agent: certificates, keys, and consul.hcl with its tokens and gossip
      key. On a server they include the key of the agents' CA. The agent need
      not run. DIRECTORY must be new or empty.

          $ txconsul operator export-for-consul /etc/consul.d
          $ consul agent -config-file=/etc/consul.d/consul.hcl
    """
    from txconsul.connect.ca.certificate_parsing import read_certificate

    if not call.rest or not call.rest[0]:
        raise Failed("Must specify the directory for the files")
    target, now = os.path.abspath(call.rest[0]), time.time()
    agent = _read_agent(secured_directory(call.flags["data-dir"]))
    files = exported_files(agent, target, now)
    end = read_certificate(files[_CERTIFICATE]).not_valid_after_utc
    if end.timestamp() <= now:
        raise Failed("The agent's certificate has expired. Start the agent, so that it renews it.")
    _write(target, files)
    call.print_lines(f"Wrote {os.path.join(target, name)}" for name in files)
    place = "this directory" if _CA_KEY in files else "the exported directory of a server"
    call.print(
        f"Consul does not renew the certificate, which ends on {end:%Y-%m-%d}. Create the next one with"
        f' "consul tls cert create" in {place}.'
    )


def _read_agent(directory: str) -> AgentFile:
    from txconsul.agent.secure.agent_file import AgentFile
    from txconsul.configuration.own_files import SECURED_AGENT_FILE
    from txconsul.records.secure.cluster import decode

    path = os.path.join(directory, SECURED_AGENT_FILE)
    try:
        with open(path, "rb") as file:
            agent = decode(AgentFile, file.read())
    except OSError as error:
        raise unreadable(path, error) from None
    except ValueError as error:
        raise Failed(f"{path} is damaged: {error}") from None
    if agent.credentials is None or agent.founding is not None:
        raise Failed(f"The agent of {directory} is not yet a member of a cluster. Its log says what it waits for.")
    return agent


def exported_files(agent: AgentFile, target: str, now: float) -> dict[str, str]:
    """The content of each file, by its path below the directory C{target}."""
    from cryptography import x509

    from txconsul.connect.ca.agents_authority import ordinary_chain, public_key_of, sign_agent
    from txconsul.connect.ca.certificate_parsing import extension, read_certificate

    credentials, server_copy = agent.credentials, agent.server_copy
    assert credentials is not None
    authority, certificate = credentials.authority, credentials.certificate
    # The active root comes first: "consul tls cert create" signs with the first one.
    roots = [*reversed(authority.roots), *(root for other in credentials.datacenters for root in other.authority.roots)]
    files = {_CA: "".join(roots)}
    if server_copy is not None and server_copy.cluster.authority.roots[-1] == authority.roots[-1]:
        alt_names = extension(read_certificate(certificate), x509.SubjectAlternativeName)
        addresses = map(str, alt_names.get_values_for_type(x509.IPAddress) if alt_names else ())
        key = public_key_of(agent.private_key)
        certificate = sign_agent(
            server_copy.cluster, credentials.role, agent.node_name, key, addresses, now, os.urandom, SERVER_SECONDS
        )
        files[_CA_KEY] = server_copy.cluster.private_key
    files[_CERTIFICATE] = "".join(ordinary_chain(certificate, authority))
    files[_KEY] = agent.private_key
    files["consul.hcl"] = _configuration(agent, credentials, target)
    # The setting "encrypt" is one key for both pools. These files take precedence.
    files["data/serf/local.keyring"] = json.dumps(credentials.lan_keys)
    if credentials.wan_keys:
        files["data/serf/remote.keyring"] = json.dumps(credentials.wan_keys)
    return files


def _configuration(agent: AgentFile, credentials: Credentials, target: str) -> str:
    def path(name: str) -> str:
        return os.path.join(target, name)

    def addresses(found: Iterable[str]) -> list[str]:
        return [address for address in found if address]

    values = {
        "node_name": agent.node_name,
        "node_id": agent.node_id,
        "datacenter": credentials.authority.datacenter,
        "primary": credentials.primary_datacenter or credentials.authority.datacenter,
        "domain": credentials.domain,
        "server": credentials.role == "server",
        "data_dir": path("data"),
        "lan": addresses(server.lan for server in credentials.servers if server.name != agent.node_name),
        "wan": addresses(server.wan for other in credentials.datacenters for server in other.servers),
        "encrypt": credentials.lan_keys[0],
        "ca": path(_CA),
        "certificate": path(_CERTIFICATE),
        "key": path(_KEY),
    }
    tokens = {
        "agent": credentials.agent_token,
        "dns": credentials.dns_token,
        "replication": credentials.replication_token,
    }
    lines = [f"    {name:<11} = {json.dumps(secret)}" for name, secret in tokens.items() if secret]
    quoted = {name: json.dumps(value, ensure_ascii=False) for name, value in values.items()}
    return _CONFIGURATION.format(tokens="\n".join(lines), **quoted)


def _write(target: str, files: dict[str, str]) -> None:
    """Write the files for their owner only."""
    path = target
    try:
        if os.path.exists(target) and os.listdir(target):
            raise Failed(f"{target} is not empty. Name a new directory.")
        with as_owner(Path(target)) as directory:
            for name, content in files.items():
                path = os.path.join(directory, name)
                os.makedirs(os.path.dirname(path), 0o700, exist_ok=True)
                with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                    file.write(os.fsencode(content))
    except OSError as error:
        raise Failed(f"Error writing the files: {file_error(error, path)}") from None
