"""
Generates the reference of the HTTP API: an OpenAPI 3.1 document, and pages from it. Agents never load this package.

The declarations of routes, methods and records give the fields, most responses, and the options of reads.
L{http_reference.operations} adds what they do not say. L{http_reference.examples} runs the samples of the tests, which
give each route its example and its permission.
"""
