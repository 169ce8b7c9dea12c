"""The settings of C{external_checks}. Those that consul-esm has too have its names."""

from __future__ import annotations

from txconsul.configuration.setting_declaration import Networks, SecondOrMore, Section, Unsigned, setting


class ExternalChecksSection(Section, frozen=True, kw_only=True):
    """Checks of nodes without an agent."""

    enabled: bool = setting("Run a share of the checks of nodes with the metadata `external-node`.")
    token: str = setting("Token that writes their results.", otherwise="`acl.tokens.agent`")
    allowed_cidrs: Networks = setting(
        "Networks (CIDR) that these checks may reach; empty: all. Loopback and link-local ones only if listed."
    )
    ca_file: str = setting("CAs that these checks trust.", otherwise="the system's")
    passing_threshold: Unsigned = setting("Additional successes before such a check is passing.")
    critical_threshold: Unsigned = setting("Additional failures before such a check is critical.")
    node_probe_interval: SecondOrMore = setting("Interval of pings to nodes with `external-probe`.", default="10s")
    node_reconnect_timeout: float = setting(
        "Such a node is removed after its pings have failed for this long; 0: never.", default="72h"
    )
