"""Run iptables or nft, in this network namespace or in another one."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.mesh.redirection_rules import (
    NFT_REMOVAL,
    NFT_TABLE,
    Redirection,
    iptables_removal,
    iptables_script,
    nft_script,
)
from txconsul.net.os_errors import system_error

IPTABLES, NFTABLES = "iptables", "nftables"
#: The program of each firewall, the preferred one first.
_PROGRAMS = {IPTABLES: "iptables", NFTABLES: "nft"}
#: How long iptables waits for the lock that another process holds, in seconds.
_WAIT = ("--wait", "30")
#: The scope of a global address in /proc/net/if_inet6.
_GLOBAL_SCOPE = "00"


class Firewall:
    """
    The firewall of one network namespace.

    @ivar name: L{IPTABLES} or L{NFTABLES}.
    """

    def __init__(self, name: str, namespace: str, environment: Mapping[str, str]) -> None:
        """
        @param name: empty for the one that is installed.
        @param namespace: its path; empty for that of this process.
        @raise Failed: there is no such firewall or namespace.
        """
        self._namespace = namespace
        self._environment = dict(environment)
        if name and name not in _PROGRAMS:
            raise Failed(f"-firewall must be {IPTABLES} or {NFTABLES}, not {name!r}")
        if namespace and not os.path.exists(namespace):
            raise Failed(f"-netns {namespace}: there is no such file. It must be a path such as /var/run/netns/web")
        self._installed = [firewall for firewall, program in _PROGRAMS.items() if self._find(program)]
        if not name and not self._installed:
            raise Failed("neither iptables nor nft is in the PATH")
        self.name = name or self._installed[0]

    def script(self, redirection: Redirection, present: str = "") -> str:
        """The rules as input for the firewall's program. @param present: the rules of iptables."""
        return iptables_script(redirection, present) if self.name == IPTABLES else nft_script(redirection)

    def apply(self, redirection: Redirection) -> None:
        """
        Replace the rules of an earlier run, also those in the other firewall.

        @raise Failed: a program is missing or fails.
        """
        if self.name == IPTABLES:
            self._load(IPTABLES, self.script(redirection, self._list(IPTABLES)))
        else:
            self._load(NFTABLES, self.script(redirection))
        for other in self._installed:
            if other != self.name and (removal := self._removal(other)):
                self._load(other, removal)

    def has_ipv6(self) -> bool:
        """Whether the namespace has a global IPv6 address."""
        try:
            addresses = self._run("cat", "/proc/net/if_inet6")
        except Failed:  # the kernel has no IPv6
            return False
        return any(line.split()[3:4] == [_GLOBAL_SCOPE] for line in addresses.splitlines())

    def _removal(self, firewall: str) -> str:
        """The script that removes an earlier run's rules; empty if there are none."""
        try:
            present = self._list(firewall)
        except Failed:  # the table does not exist, or the kernel lacks this firewall
            return ""
        return iptables_removal(present) if firewall == IPTABLES else NFT_REMOVAL

    def _list(self, firewall: str) -> str:
        if firewall == IPTABLES:
            return self._run("iptables", *_WAIT, "-t", "nat", "-S")
        return self._run("nft", "list", "table", *NFT_TABLE.split())

    def _load(self, firewall: str, script: str) -> None:
        command = ("iptables-restore", *_WAIT, "--noflush") if firewall == IPTABLES else ("nft", "-f", "-")
        self._run(*command, script=script)

    def _find(self, program: str) -> str | None:
        return shutil.which(program, path=self._environment.get("PATH", ""))

    def _require(self, program: str) -> str:
        path = self._find(program)
        if path is None:
            raise Failed(f"{program} is not in the PATH")
        return path

    def _run(self, program: str, *arguments: str, script: str = "") -> str:
        """Run a program in the namespace, and return its output."""
        command = [self._require(program), *arguments]
        if self._namespace:
            command = [self._require("nsenter"), f"--net={self._namespace}", "--", *command]
        try:
            ended = subprocess.run(
                command, input=script, env=self._environment, capture_output=True, text=True, errors="surrogateescape"
            )
        except OSError as error:
            raise Failed(f"cannot run {command[0]}: {system_error(error)}") from None
        if ended.returncode == 0:
            return ended.stdout
        message = f"{' '.join(command)} failed with status {ended.returncode}: {ended.stderr.strip()}"
        if "Permission denied" in message or "Operation not permitted" in message:
            capabilities = "CAP_NET_ADMIN and CAP_SYS_ADMIN" if self._namespace else "CAP_NET_ADMIN"
            message += f"\nThis command needs root, or {capabilities}."
        raise Failed(message)
