"""
Makes a library's deprecation warning an error, if it is about a call in the package C{txconsul}.

Trial collects the warnings of a test, and issues them again when the test has ended. So the test fails then, the code
under test runs as usual, and no C{except} hides the error. Agents in other processes are not covered.
"""

import os
import re
import warnings
from pkgutil import iter_modules

from cryptography.utils import CryptographyDeprecationWarning

import txconsul

_FOLDER = os.path.dirname(txconsul.__file__)
#: Python gives a filter the caller's module, but for a warning that trial issues again, the path of its file. Since
#: 3.15 it also reads each end of that path as a module, and the checkout itself may be called txconsul.
_OWN_CODE = "|".join([re.escape(_FOLDER + os.sep), *(rf"txconsul\.{one.name}\b" for one in iter_modules([_FOLDER]))])
#: How the warnings begin that a caller cannot avoid.
_UNAVOIDABLE = (
    # cryptography's, about the content of a certificate or key that somebody else has made.
    "Parsed a ",
    "The parsed certificate ",
    "Invalid ASN.1 ",
    r".*\b(DSA|FFDH)\b",
    # Python's, about a version of TLS or an escape that a user has written.
    r"ssl\.TLSVersion\.",
    r".*invalid (octal )?escape",
    # Trial's, about a contract that waits for a store's threads. Its tests must also run in a SynchronousTestCase, so
    # they cannot return a Deferred, and run the reactor as trial itself does.
    r"reactor\.crash cannot be used",
)


def refuse_deprecated_calls() -> None:
    """Add the filters for warnings."""
    for category in DeprecationWarning, PendingDeprecationWarning, CryptographyDeprecationWarning:
        warnings.filterwarnings("error", f"(?!{'|'.join(_UNAVOIDABLE)})", category, _OWN_CODE)
