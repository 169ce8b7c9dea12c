"""Writes the OpenAPI document and its pages to a directory."""

import argparse
import json
from pathlib import Path

from http_reference.document import make_document
from http_reference.pages import make_pages

parser = argparse.ArgumentParser(prog="python -m http_reference", description=__doc__)
parser.add_argument("directory", type=Path)
directory = parser.parse_args().directory
directory.mkdir(parents=True, exist_ok=True)
document = make_document()
for name, text in {"openapi.json": json.dumps(document, indent=1), **make_pages(document)}.items():
    (directory / name).write_text(text + "\n", encoding="utf-8")
