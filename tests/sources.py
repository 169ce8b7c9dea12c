"""The files of the project, for tests that read them."""

from pathlib import Path

from tests import ROOT

PACKAGE = ROOT / "txconsul"


def modules() -> dict[str, Path]:
    """Every module of the package and of the simulation, by its dotted name."""
    found = {}
    for path in sorted([*PACKAGE.rglob("*.py"), *(ROOT / "simulation").rglob("*.py")]):
        parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
        found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


#: The subpackages that have a layer, and so rules, of their own.
NESTED = (
    "api.dns",
    "api.http",
    "api.methods",
    "api.rpc",
    "api.ui",
    "basics.caching",
    "cli.proxy",
    "features.calls",
    "features.doctor",
    "features.doctor.rules",
    "features.envoy",
    "features.envoy.resources",
    "features.external_checks",
    "net.grpc",
    "net.http2",
    "net.http_server",
    "raft.runner",
    "records.watches",
    "system.process",
    "system.scheduling",
    "system.throttled_log",
)


def package(module: str) -> str:
    """The package below C{txconsul} that a module is in, or C{simulation}; empty for C{txconsul} itself."""
    names = module.removeprefix("txconsul").lstrip(".").split(".")
    return next((nested for count in (3, 2) if (nested := ".".join(names[:count])) in NESTED), names[0])


CONTRIB = ROOT / "contrib"
RULES = CONTRIB / "prometheus" / "txconsul.rules.yml"
