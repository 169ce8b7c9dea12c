"""
Reads all sources of the configuration, and merges them in their order.

From lowest to highest priority: defaults, those of C{-dev}, lists given by flags, the servers' settings of
C{auto_config}, the caller's own defaults, files in the order of the command line (those of a directory in the order of
their names), all other flags, C{-hcl} fragments, fixed settings.

Source: Consul's documentation of -config-dir, -config-file and -hcl.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from txconsul.basics.spelling import did_you_mean
from txconsul.configuration.decode import decode
from txconsul.configuration.deprecated import move_deprecated
from txconsul.configuration.flags import AgentFlags
from txconsul.configuration.merge import fold_single, leaves, merge, split_lists
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.own_files import DATA_FILES, is_own_file
from txconsul.configuration.references import References
from txconsul.configuration.schema import DEFAULTS, DEV, FIXED, FIXED_DEV
from txconsul.errors import ConfigurationError, several
from txconsul.language.hcl.key_line_numbers import KeyLines
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse as parse_hcl
from txconsul.language.jsontext import BadJSONText, parse_object
from txconsul.language.text_file_decoding import BadText, decode_text

#: Definitions of ten thousand services are about 3 MiB.
FILE_BYTES_MAX = 16 * 1024 * 1024
#: The name of a program's settings in messages.
_PROGRAM = "the configuration of make_agent"
#: The name of the servers' settings in messages.
RECEIVED = "the response of the servers"

#: Keys of Consul Enterprise, which have no effect, and the names in their warnings.
_ENTERPRISE = (
    ("partition", "partition"),
    ("autopilot.upgrade_version_tag", ""),
    ("autopilot.disable_upgrade_migration", ""),
    ("dns_config.prefer_namespace", ""),
    ("acl.msp_disable_bootstrap", ""),
    ("acl.tokens.managed_service_provider", ""),
    ("license_path", ""),
    ("reporting.license.enabled", ""),
)


@dataclass(frozen=True)
class _Source:
    """The text of a file or of a C{-hcl} flag. The relative paths of its references start at C{directory}."""

    name: str
    format: str
    text: str
    directory: str


@dataclass
class MergedSources:
    """
    The result of merging all sources.

    @ivar values: nested by key, as in one file.
    @ivar origins: dotted key to the name of what set it last; defaults are not in it.
    @ivar files: the files that were read, and the directories that were given.
    """

    values: dict[str, object] = field(default_factory=dict)
    origins: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    files: list[str] = field(default_factory=list)
    references: References = field(default_factory=References)

    def add(self, values: dict[str, object], name: str = "") -> None:
        """Merge one more source."""
        self.values = merge(self.values, values)
        if name:
            self.origins.update(dict.fromkeys(leaves(values), name))


def collect(
    flags: AgentFlags,
    references: References,
    caller_defaults: Mapping[str, object],
    settings: str = "",
    received: Mapping[str, object] = {},
) -> MergedSources:
    """
    Read and merge all sources.

    @param references: expands the values of all sources but C{caller_defaults} and C{received}.
    @param caller_defaults: the caller's defaults, which files override.
    @param settings: JSON from a program, which overrides the files.
    @param received: the settings from the servers.
    @raise ConfigurationError: a file cannot be read or parsed, or has a key that is not known, or a wrong type.
    """
    if flags.config_format not in ("", "hcl", "json"):
        raise ConfigurationError("config: -config-format must be either 'hcl' or 'json'", file="-config-format")
    sources = MergedSources(warnings=list(flags.warnings), references=references)
    sources.add(DEFAULTS)
    if flags.dev:
        sources.add(DEV)
    flag_lists, flag_values = split_lists(flags.values)
    sources.add(flag_lists)
    sources.add(_decode_defaults(received), RECEIVED)
    sources.add(fold_single(_decode_defaults(caller_defaults)))
    sources.files = [path for path in flags.config_files if os.path.isdir(path)]
    # Which files of a directory are the agent's own is known only when all sources are merged.
    outcome_by_file: dict[str, ConfigurationError | dict[str, object] | None] = {}
    for path in flags.config_files:
        if not os.path.isdir(path):
            _validate_file(path, flags.config_format)
            _add_file(sources, path, flags.config_format, os.path.dirname(path))
            continue
        for file in _files_in(path):
            try:
                has_format = _format_of(file, flags.config_format)
                outcome_by_file[file] = _add_file(sources, file, flags.config_format, path) if has_format else None
            except ConfigurationError as error:
                outcome_by_file[file] = error
    _add_source(sources, _Source(_PROGRAM, "json", settings, flags.directory))
    _warn_enterprise(flags.values, sources.warnings)
    sources.add(flag_values)
    sources.origins.update(flags.origins)
    for index, hcl in enumerate(flags.hcl):
        _add_source(sources, _Source(f"flags-{index}.hcl", "hcl", hcl, flags.directory))
    _validate_listed_files(sources, outcome_by_file)
    sources.add(FIXED)
    if flags.dev:
        sources.add(FIXED_DEV)
    return sources


def _validate_listed_files(
    sources: MergedSources, listed: Mapping[str, ConfigurationError | dict[str, object] | None]
) -> None:
    """
    Report the problems with the files of configuration directories, except with those that the agent has written.

    @param listed: the error or the values of each file; None if it has no known extension.
    @raise ConfigurationError: a file is invalid, or has settings although the agent would overwrite it.
    """
    # An invalid file may be the one that sets data_dir, so files with the names of own files come last.
    for file in sorted(listed, key=lambda file: os.path.basename(file) in DATA_FILES):
        outcome = listed[file]
        if not is_own_file(file, sources.values):
            if isinstance(outcome, ConfigurationError):
                raise outcome
            if outcome is None:
                sources.warnings.append(
                    f"skipping file {file}, extension must be .hcl or .json, or config format must be set"
                )
        elif isinstance(outcome, ConfigurationError):
            sources.warnings.append(f"skipping file {file}, the agent keeps its own data in it")
        elif outcome:
            raise ConfigurationError(
                f"file {file} has settings, but the agent keeps its own data in a file of this name: rename it",
                file=file,
            )


def _decode_defaults(caller_defaults: Mapping[str, object]) -> dict[str, object]:
    decoded = decode(dict(caller_defaults), json=False)
    if decoded.unknown:
        problem = several([f"invalid config key {key}{did_you_mean(meant)}" for key, meant in decoded.unknown.items()])
        raise ConfigurationError(problem, next(iter(decoded.unknown)))
    move_deprecated(decoded.values)
    return decoded.values


def _add_source(sources: MergedSources, source: _Source) -> dict[str, object]:
    """Parse, validate and merge one file or C{-hcl} fragment, and return its values."""
    if not source.text:
        return {}

    key_lines = KeyLines(source.text)

    def place(key: str) -> str:
        line = source.name != _PROGRAM and key_lines.line(key)
        return f" (line {line})" if line else ""

    def warn(problem: str) -> None:
        sources.warnings.append(f"{source.name}: {problem}")

    try:
        raw = parse_object(source.text, warn) if source.format == "json" else parse_hcl(source.text, warn=warn)
        expand = partial(sources.references.expand, source.name, source.directory)
        decoded = decode(raw, json=source.format == "json", place=place, expand=expand)
    except (HCLError, BadJSONText) as error:
        raise ConfigurationError(f"failed to parse {source.name}: {error}", file=source.name) from None
    except ConfigurationError as error:
        raise ConfigurationError(f"failed to parse {source.name}: {error}", error.key, source.name) from None
    unknown_keys, ignored = [], []
    for key in decoded.unknown:
        if key == "acl_enforce_version_8":
            sources.warnings.append(f'config key "{key}" is deprecated and should be removed')
        elif key.startswith("audit.sink[") and key.endswith("].name"):
            sources.warnings.append("config key audit.sink[].name is deprecated and should be removed")
        elif key.startswith("snapshot_agent."):  # Consul's agents ignore the whole block
            ignored.append(key)
        else:
            unknown_keys.append(key)
    if ignored:
        warn(f"without effect in this release of txconsul: {', '.join(ignored)}")
    if unknown_keys:
        problem = several(
            [f"invalid config key {key}{place(key)}{did_you_mean(decoded.unknown[key])}" for key in unknown_keys]
        )
        raise ConfigurationError(f"failed to parse {source.name}: {problem}", unknown_keys[0], source.name)
    values = decoded.values
    grpc = "tls.grpc.verify_incoming"
    if "verify_incoming" in values and grpc not in leaves(values) and MergedValues(sources.values, {}).flag(grpc):
        warn(f"'verify_incoming' turns off the earlier '{grpc} = true'. Use 'tls.defaults.verify_incoming' instead")
    deprecation_warnings = move_deprecated(values)
    _warn_enterprise(values, sources.warnings)
    sources.warnings.extend(deprecation_warnings)
    sources.add(fold_single(values), source.name)
    return values


def _warn_enterprise(values: dict[str, object], warnings: list[str]) -> None:
    for key, name in _ENTERPRISE:
        value: object = values
        for step in key.split("."):
            value = value.get(step) if isinstance(value, dict) else None
        if value not in (None, "", []):
            warnings.append(f'"{name or key}" is a Consul Enterprise configuration and will have no effect')


# ---- files ----


def _format_of(path: str, forced_format: str) -> str:
    return forced_format or next((name for name in ("json", "hcl") if path.lower().endswith("." + name)), "")


def _add_file(sources: MergedSources, path: str, forced_format: str, directory: str) -> dict[str, object]:
    """Read and merge a file, and return its values. @param directory: as it was given, with its links."""
    values = _add_source(sources, _read_file(path, forced_format, directory, sources.warnings))
    sources.files.append(path)
    return values


def _validate_file(path: str, forced_format: str) -> None:
    """@raise ConfigurationError: a file of the command line cannot be opened, or has no known format."""
    try:
        with open(path, "rb"):
            pass
    except OSError as error:
        raise _open_error(f"Open failed on {path}.", path, error) from None
    if not _format_of(path, forced_format):
        raise ConfigurationError(
            f"file {path} has unknown extension; must be .hcl or .json, or config format must be set", file=path
        )


def _files_in(path: str) -> Iterator[str]:
    """The files of a directory, but not of its directories."""
    try:
        names = sorted(os.listdir(path), key=os.fsencode)
    except OSError as error:
        raise _open_error(f"Open failed on {path}.", path, error) from None
    for name in names:
        # Go's filepath.Join removes "." too.
        file = os.path.normpath(os.path.join(path, name))
        if os.path.islink(file):
            file = os.path.realpath(file)
            try:
                os.lstat(file)
            except OSError as error:
                raise ConfigurationError(f"lstat {file}: {str(error.strerror).lower()}", file=file) from None
        if not os.path.isdir(file):
            yield file


def _read_file(path: str, forced_format: str, directory: str, warnings: list[str]) -> _Source:
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise _open_error(f"failed to read {path}:", path, error) from None
    if len(data) > FILE_BYTES_MAX:
        raise ConfigurationError(f"config: failed to read {path}: it has more than {FILE_BYTES_MAX} bytes", file=path)
    file_format = _format_of(path, forced_format)
    try:
        # HCL must be UTF-8; in JSON, Consul accepts any bytes
        text = decode_text(data, path, warnings.append if file_format == "json" else None)
    except BadText as error:
        raise ConfigurationError(f"failed to parse {error}", file=path) from None
    return _Source(path, file_format, text, directory)


def _open_error(prefix: str, path: str, error: OSError) -> ConfigurationError:
    """The error for a file that cannot be opened. The system's message starts in lower case, as in Go."""
    reason = error.strerror or type(error).__name__
    return ConfigurationError(f"config: {prefix} open {path}: {reason[:1].lower()}{reason[1:]}", file=path)
