"""
With this directory in C{PYTHONPATH}, private names of Twisted and pyOpenSSL are renamed when they are imported, as a
later release might do. C{RENAMED} in the environment lists them.
"""

import os
import re
from importlib.machinery import SourceFileLoader

NAMES = re.compile(rb"\b(%s)\b" % "|".join(os.environ["RENAMED"].split()).encode())
original = SourceFileLoader.get_code


def get_code(loader, name):
    if name.startswith(("OpenSSL.", "twisted.internet.")) and NAMES.search(source := loader.get_data(loader.path)):
        return loader.source_to_code(NAMES.sub(rb"\1_renamed", source), loader.path)
    return original(loader, name)


SourceFileLoader.get_code = get_code
