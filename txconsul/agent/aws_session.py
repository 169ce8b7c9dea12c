"""
A session of the library botocore, for C{provider=aws} and for buckets.

It differs from the library's defaults in three ways. It trusts the system's authorities, as Consul does, and not a list
that the library brings along. AWS's files may have a byte order mark. And its errors have no credentials.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import cache
from typing import TYPE_CHECKING

from txconsul.basics.credentials import hide_credentials
from txconsul.errors import error_text, mask_secrets
from txconsul.language.text_file_decoding import decode_text
from txconsul.system.authorities import system_authorities
from txconsul.system.private_files import private_file

if TYPE_CHECKING:
    from botocore.awsrequest import AWSPreparedRequest

#: The library's names for the paths of AWS's two files.
_FILES = ("credentials_file", "config_file")
_SECRET_VARIABLES = ("AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN")
_SECRET_IN_FILE = re.compile(r"(?im)^\s*aws_(?:secret_access_key|session_token|security_token)\s*[=:](.*)")


class AwsSession:
    """
    The settings and credentials of AWS as they are now. All methods block.

    @ivar library: botocore's session.
    """

    def __init__(self, credentials: Iterable[str]) -> None:
        """
        Create a session from the present settings.

        @param credentials: the secrets in txconsul's own settings, which are hidden in error texts.
        @raise ImportError: botocore is missing.
        """
        from botocore.session import Session

        self.library = Session()
        self.library.register_component("data_loader", _loader())
        self.library.register("before-send", self._remember_token)
        self._copies = ExitStack()
        self._sent_token = ""
        self._credentials = [*credentials, *(os.environ.get(name, "") for name in _SECRET_VARIABLES)]
        self._paths = [os.path.expanduser(os.path.expandvars(self.library.get_config_variable(one))) for one in _FILES]
        self._contents = [_content(path) for path in self._paths]
        for name, path, content in zip(_FILES, self._paths, self._contents, strict=True):
            text = decode_text(content, path, warn=lambda _: None)
            self._credentials += _SECRET_IN_FILE.findall(text)
            if text.encode() != content.replace(b"\r\n", b"\n"):
                self._replace_file(name, text.encode())

    def close(self) -> None:
        """Free the copies of files. The session's clients must not be used any more."""
        self._copies.close()

    def trust_system(self) -> None:
        """Let new clients trust the system's authorities, unless the user has named others."""
        is_named = self.library.get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE")
        if not is_named and (authorities := system_authorities()) is not None:
            self._replace_file("ca_bundle", authorities)

    def is_outdated(self) -> bool:
        """Return whether one of AWS's files has changed. One that is missing or empty is probably being replaced."""
        return any(_content(path) not in (b"", old) for path, old in zip(self._paths, self._contents, strict=True))

    def describe(self, error: Exception) -> str:
        """Return the text of an error of the library, without credentials."""
        from botocore.exceptions import CredentialRetrievalError

        text = hide_credentials(error_text(error), [*self._credentials, self._sent_token])
        has_output_of_program = isinstance(error, CredentialRetrievalError)
        return mask_secrets(text) if has_output_of_program else text

    def _replace_file(self, setting: str, content: bytes) -> None:
        self.library.set_config_variable(setting, self._copies.enter_context(private_file(content)))

    def _remember_token(self, request: AWSPreparedRequest, **_: object) -> None:
        """Note the session token of a request. That of a role is in no file or setting."""
        token = request.headers.get("X-Amz-Security-Token", "")
        self._sent_token = token.decode("utf-8", "replace") if isinstance(token, bytes) else token


@cache
def _loader() -> object:
    """
    Return the loader that keeps the descriptions of AWS's APIs for all sessions.

    Those of EC2 take over 20 MB. A session is a reference cycle, so its own copy would stay until a full collection.
    """
    from botocore.loaders import create_loader

    return create_loader(os.environ.get("AWS_DATA_PATH"))


def _content(path: str) -> bytes:
    """Return the content of a file; empty if it cannot be read."""
    with suppress(OSError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return file.read()
    return b""
