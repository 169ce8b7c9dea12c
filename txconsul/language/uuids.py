"""UUIDs as text."""

import re

#: The usual form, with hyphens, in either case.
UUID_TEXT = re.compile("[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
