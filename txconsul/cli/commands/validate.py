"""C{txconsul validate}: check configuration files, without an agent."""

from __future__ import annotations

lazy from twisted.internet.task import Clock

from txconsul.cli.arguments import MANY
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.language.go.flags import BOOL, STRING, Flag
lazy from txconsul.agent.lifecycle.missing_libraries import missing_libraries
lazy from txconsul.assembly.startup_validation import load_and_validate
lazy from txconsul.configuration import ConfigurationError
lazy from txconsul.configuration.flags import AgentFlags


@command(
    Flag("config-expand", BOOL, "Replace ${env:NAME} and ${file:PATH} in the values of the files."),
    Flag("config-format", STRING, "Format of all files whatever their extension: 'hcl' or 'json'."),
    Flag("quiet", BOOL, "Show nothing if there is no error."),
    repeats_errors=True,
    arguments=MANY,
)
def run(call: Call) -> None:
    """
    Usage: txconsul validate [options] FILE_OR_DIRECTORY...

      Reads configuration files and folders as an agent does when it starts, and
      shows the first error. Exit status 0 means that an agent can start with them.
      Files, folders, users and libraries that are missing on this machine cause
      only warnings.

      Name all files of the agent together: one file may need the settings of
      another.

          $ txconsul validate /etc/txconsul.d
    """
    if not call.rest:
        raise Failed("Must specify at least one config file or directory")
    form = call.flags["config-format"]
    if form not in ("", "hcl", "json"):
        raise Failed("-config-format must be either 'hcl' or 'json")
    flags = AgentFlags(config_files=tuple(call.rest), config_format=form, config_expand=call.flags["config-expand"])
    with failing("Config validation failed", ConfigurationError):
        configuration = load_and_validate(flags, Clock(), here=False)
    if call.flags["quiet"]:
        return
    missing = map(configuration.references.contents.hide, missing_libraries(configuration))
    for warning in (*configuration.warnings, *missing):
        call.print_error(warning)
    call.print("Configuration is valid!")
