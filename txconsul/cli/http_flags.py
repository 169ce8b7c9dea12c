"""
The flags for the agent's address and credentials.

All commands with HTTP requests have the same flags: L{CLIENT_FLAGS} for the connection, L{SERVER_FLAGS} for the
datacenter and consistency, L{TENANCY_FLAGS} for Consul Enterprise. The last are sent to the agent, which refuses them.

Source: Consul's documentation of the command line, "CLI flags".
"""

from __future__ import annotations

from txconsul.language.go.flags import OPTIONAL_BOOL, OPTIONAL_STRING, Flag

CLIENT_FLAGS = (
    Flag(
        "http-addr",
        OPTIONAL_STRING,
        "`address` and port of the agent's HTTP interface, as HOST:PORT, with http:// or https:// before it, or "
        "unix:// and the path of a socket. Default http://127.0.0.1:8500, or what CONSUL_HTTP_ADDR says; "
        "CONSUL_HTTP_SSL=true makes HTTPS the default.",
    ),
    Flag(
        "token", OPTIONAL_STRING, "ACL token of the request, instead of CONSUL_HTTP_TOKEN. With neither, the agent's."
    ),
    Flag(
        "token-file",
        OPTIONAL_STRING,
        "File whose content is the ACL token. It counts before -token. Also set by CONSUL_HTTP_TOKEN_FILE.",
    ),
    Flag("ca-file", OPTIONAL_STRING, "PEM file of the CAs that TLS trusts. Also set by CONSUL_CACERT."),
    Flag("ca-path", OPTIONAL_STRING, "Folder of such files. Also set by CONSUL_CAPATH."),
    Flag(
        "client-cert",
        OPTIONAL_STRING,
        "PEM file of the certificate shown to an agent that has verify_incoming. Also set by CONSUL_CLIENT_CERT.",
    ),
    Flag("client-key", OPTIONAL_STRING, "PEM file of that certificate's key. Also set by CONSUL_CLIENT_KEY."),
    Flag(
        "tls-server-name",
        OPTIONAL_STRING,
        "Name to ask for and to expect in the agent's certificate. Also set by CONSUL_TLS_SERVER_NAME.",
    ),
)


def without_effect(flag: Flag, reason: str) -> Flag:
    """Return a flag that is accepted because Consul has it, but gets a warning."""
    return flag._replace(usage=f"Without effect: {reason}.", ignored=reason)


DATACENTER_FLAG = Flag("datacenter", OPTIONAL_STRING, "Datacenter to ask, instead of the agent's own.")
SERVER_FLAGS = (
    DATACENTER_FLAG,
    Flag(
        "stale",
        OPTIONAL_BOOL,
        "Let any server answer, not only the leader: sooner, and also while there is no leader, but perhaps with "
        "older data.",
    ),
)
#: For commands that write. One that changes what it has read must not write old data back.
SERVER_WRITE_FLAGS = (
    DATACENTER_FLAG,
    without_effect(Flag("stale", OPTIONAL_BOOL, "", into="unused"), "this command writes, which needs the leader"),
)
#: For commands whose subject belongs to the agent.
AGENT_ONLY_FLAGS = tuple(
    without_effect(
        flag._replace(into=f"unused {flag.name}"),
        "this command acts only on the agent at -http-addr, in its own datacenter",
    )
    for flag in SERVER_FLAGS
)

#: Scripts for Consul pass these. Only Consul Enterprise has what they name, so the help pages leave them out.
PARTITION_FLAG = Flag("partition", OPTIONAL_STRING, "Admin partition of the request.", hidden=True)
TENANCY_FLAGS = (Flag("namespace", OPTIONAL_STRING, "Namespace of the request.", hidden=True), PARTITION_FLAG)

#: What most commands take.
HTTP_FLAGS = CLIENT_FLAGS + SERVER_FLAGS + TENANCY_FLAGS
HTTP_WRITE_FLAGS = CLIENT_FLAGS + SERVER_WRITE_FLAGS + TENANCY_FLAGS
