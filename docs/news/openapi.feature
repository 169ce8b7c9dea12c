The HTTP API has a reference of its own: an OpenAPI 3.1 document, and pages of the docs site.
