"""Writes the OpenAPI document and its pages to a directory."""

import argparse
import json
from pathlib import Path

from http_reference.document import make_document
from http_reference.examples import add_examples
from http_reference.pages import make_index, make_pages

parser = argparse.ArgumentParser(prog="python -m http_reference", description=__doc__)
parser.add_argument("directory", type=Path)
parser.add_argument("--index", action="store_true", help="write only the index, as docs/reference has it")
options = parser.parse_args()
options.directory.mkdir(parents=True, exist_ok=True)
document = add_examples(make_document())
if options.index:
    files = {"index.md": make_index(document, has_pages=False)}
else:
    files = {"openapi.json": json.dumps(document, indent=1), **make_pages(document)}
for name, text in files.items():
    (options.directory / name).write_text(text + "\n", encoding="utf-8")
