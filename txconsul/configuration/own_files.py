"""The files that an agent writes. They are not configuration, also if they are in a configuration directory."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path

#: The file that makes a data directory that of a secured agent, and the first server's file with the management token.
SECURED_AGENT_FILE, MANAGEMENT_TOKEN_FILE = "secure/agent.json", "management.token"
#: A secured agent's trusted roots, and the addresses of its listeners for C{txconsul env}. Neither has a secret.
ROOTS_FILE, LISTENERS_FILE = "secure/ca.pem", "secure/env.json"
#: A secured server's C{dial_out} and C{retry_join_wan} of its last start. Only a server that has dialed out has it.
DIAL_OUT_FILE = "secure/dial-out.json"
#: The addresses of the running servers because of which a first server has refused to found a cluster.
FOUND_SERVERS_FILE = "secure/found-servers"
#: What was in effect at earlier starts. It has no extension, so that no release reads it as configuration.
PROTECTION_FILE = "protection"
#: The numbers of the local ports. Only an agent that has opened one has it.
LOCAL_PORTS_FILE = "local-ports"
#: An empty file that keeps a server under C{twist} on loopback.
LOOPBACK_MARK = "loopback-only"

#: The name of the log file, if C{log_file} is a directory.
_LOG_NAME = "consul.log"
#: The files at the top of the data directory.
DATA_FILES = frozenset(
    name + suffix
    for name in (
        "acl-bootstrap-reset",
        "acl-tokens.json",
        "auto-config.json",
        "format",
        LOCAL_PORTS_FILE,
        "lock",
        LOOPBACK_MARK,
        MANAGEMENT_TOKEN_FILE,
        "node-id",
        PROTECTION_FILE,
        "raft-progress",
        "server_metadata.json",
        "watches.json",
    )
    for suffix in ("", ".new", ".tmp")  # while the file is replaced
)


def has_agent_files(directory: Path) -> bool:
    """
    Return whether a directory contains files that an agent writes into its data directory, apart from Raft's. Empty
    folders and files with other names do not count.
    """
    patterns = (*DATA_FILES, "checks/*", "secure/*", "serf/*", "services/*")
    return any(os.path.isfile(path) for pattern in patterns for path in directory.glob(pattern))


def log_path(configured: str) -> str:
    """
    Return the path of the log file.

    >>> log_path("/var/log/"), log_path("/var/log/agent.log")
    ('/var/log/consul.log', '/var/log/agent.log')
    """
    return os.path.join(configured, _LOG_NAME) if configured.endswith(os.sep) else configured


def is_own_file(path: str, values: Mapping[str, object]) -> bool:
    """
    Whether this is a file of the data directory, the PID file, or a log file.

    @param values: the merged configuration.
    """
    path = os.path.realpath(path)
    directory, name = os.path.split(path)
    data_dir, pid_file, log_file = (str(values.get(key) or "") for key in ("data_dir", "pid_file", "log_file"))
    if "\0" in data_dir + pid_file + log_file:  # refused later
        return False
    if data_dir and name in DATA_FILES and directory == os.path.realpath(data_dir):
        return True
    if pid_file and path == os.path.realpath(pid_file):
        return True
    log_stem = os.path.splitext(os.path.basename(log_path(log_file)))[0]
    if not log_file or not name.startswith(log_stem):  # the names come first, since the disk of the log may hang
        return False
    stem, extension = os.path.splitext(os.path.realpath(log_path(log_file)))
    rotated_log_pattern = re.escape(stem) + r"-\d{19}" + re.escape(extension or ".log")
    return path == stem + extension or re.fullmatch(rotated_log_pattern, path) is not None
