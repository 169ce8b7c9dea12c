The documentation can be built as a site with search and an API reference: `tox -e docs`.
