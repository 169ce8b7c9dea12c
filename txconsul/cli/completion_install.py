"""
C{txconsul -autocomplete-install} and C{-autocomplete-uninstall}: let bash, zsh and fish complete the program's words.

Only files of shells that the user has are changed, each once. A mark finds what was added.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Mapping
from shlex import join, quote
from typing import BinaryIO

from txconsul.cli.command_call import write_line
from txconsul.cli.files import check_replaceable, replacement
from txconsul.net.os_errors import system_error
from txconsul.system.umask import mode_by_umask

INSTALL, UNINSTALL = "autocomplete-install", "autocomplete-uninstall"

_MARK = b"# added by txconsul -autocomplete-install"
#: The first of these that exists is bash's.
_BASH_FILES = (".bashrc", ".bash_profile", ".bash_login", ".profile")
#: With C{-o default}, the shell completes names of files where the program offers nothing.
_BASH = "complete -o default -o nospace -C {command} txconsul"
_ZSH = (
    "(( $+functions[compdef] )) || {{ autoload -Uz compinit && compinit; }}; "
    "autoload -Uz bashcompinit && bashcompinit && complete -o default -o nospace -C {command} txconsul"
)
_FISH = """function __complete_txconsul
    set -lx COMP_LINE (commandline -cp)
    {command}
end
complete -c txconsul -a '(__complete_txconsul)'"""


def configure(action: str, environment: Mapping[str, str], stdout: BinaryIO, stderr: BinaryIO) -> int:
    """
    Install or uninstall the completion in the files of all shells that the user has.

    @param action: L{INSTALL} or L{UNINSTALL}.
    @return: the exit status.
    """
    home = environment.get("HOME", "")
    scripts = _scripts_by_file(home) if os.path.isabs(home) else {}
    if not scripts:
        write_line(stderr, "No file of a shell was found in your home: .bashrc, .zshrc or .config/fish")
        return 1
    status = 0
    for path, text in scripts.items():
        try:
            check_replaceable(path)
            outcome = _install(path, text) if action == INSTALL else _uninstall(path)
        except OSError as error:
            write_line(stderr, f"{path}: {system_error(error)}")
            status = 1
        else:
            write_line(stdout, f"{path}: {outcome}")
    return status


def _scripts_by_file(home: str) -> dict[str, str]:
    """The completion script for each shell that the user has, by the path of that shell's file."""
    program = [os.path.abspath(sys.argv[0])]
    if os.path.basename(program[0]) == "__main__.py":
        program = [sys.executable, "-m", "txconsul"]
    command = join(program)
    files = {}
    bash = next((name for name in _BASH_FILES if os.path.isfile(os.path.join(home, name))), None)
    if bash:
        files[os.path.join(home, bash)] = _BASH.format(command=quote(command))
    if os.path.isfile(os.path.join(home, ".zshrc")):
        files[os.path.join(home, ".zshrc")] = _ZSH.format(command=quote(command))
    fish = os.path.join(home, ".config", "fish")
    if os.path.isdir(fish):
        files[os.path.join(fish, "completions", "txconsul.fish")] = _FISH.format(command=command)
    return files


def _install(path: str, text: str) -> str:
    old = _read_file(path)
    marked_lines = b"".join(line + b"  " + _MARK + b"\n" for line in os.fsencode(text).split(b"\n"))
    if marked_lines in old:
        return "completion is installed already"
    if old and _MARK not in old and path.endswith(".fish"):
        return "not changed, since it was not made by txconsul"
    os.makedirs(os.path.dirname(path), exist_ok=True)
    other_content = _without_completion(old)
    _write(path, other_content + (b"\n" if other_content and not other_content.endswith(b"\n") else b"") + marked_lines)
    return f"completion {'updated' if _MARK in old else 'installed'}; it works in new shells"


def _uninstall(path: str) -> str:
    old_content = _read_file(path)
    if _MARK not in old_content:
        return "completion is not installed"
    new_content = _without_completion(old_content)
    if path.endswith(".fish") and not new_content:
        os.remove(path)
    else:
        _write(path, new_content)
    return "completion removed"


def _without_completion(data: bytes) -> bytes:
    return b"".join(line for line in data.splitlines(keepends=True) if not line.rstrip().endswith(_MARK))


def _read_file(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError:
        return b""


def _write(path: str, data: bytes) -> None:
    """Replace the file at once, so that a full disk leaves the old one. A link stays a link."""
    path = os.path.realpath(path)
    with replacement(path) as file:
        if os.path.exists(path):
            shutil.copymode(path, file.name)
        else:
            os.chmod(file.name, mode_by_umask() & 0o666)
        file.write(data)
