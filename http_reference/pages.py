"""Makes the Markdown pages of the docs site from the OpenAPI document."""

from collections.abc import Iterator, Sequence

from http_reference.schemas import JSON

_FORMATS = {"go-duration": "duration", "date-time": "time"}
_INTRODUCTION = """\
This index of all routes is generated. [HTTP API](../http.md#reference) has what they share, and says how to build the
pages with their parameters and examples.

The permission is the least with which a route's example gets its whole response, when ACLs deny by default. `key:read`
stands for a [rule](../acl.md#kinds-of-rules) of the kind `key` that grants `read` for each name in the request or its
result. Without it, a request is refused, or a list leaves those names out."""


def _type(schema: JSON) -> str:
    """Describe a schema in a few words, with links to records."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](records.md#{name.lower()})"
    if "anyOf" in schema:
        return " or ".join(map(_type, schema["anyOf"]))
    if "enum" in schema:
        return " or ".join("switch" if value is True else f"`{value}`" for value in schema["enum"])
    kind = schema.get("type", "any")
    if "null" in kind and isinstance(kind, list):
        return _type({**schema, "type": kind[0]}) + ", or null"
    if "items" in schema:
        return f"list of {_type(schema['items'])}"
    if "additionalProperties" in schema:
        return f"map of {_type(schema['additionalProperties'])}"
    if "properties" in schema:
        return "{" + ", ".join(f"`{name}`: {_type(value)}" for name, value in schema["properties"].items()) + "}"
    return _FORMATS.get(schema.get("format", "")) or schema.get("contentEncoding", kind)


def _table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows] if rows else []
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _body(message: JSON) -> str:
    content = message.get("content", {})
    forms = [_type(form["schema"]) if media == "application/json" else f"`{media}`" for media, form in content.items()]
    return " or ".join(forms) or "empty"


def _permission(operation: JSON) -> str:
    names = " and ".join(f"`{name}`" for name in operation["x-permissions"]) or "none"
    return "; ".join(filter(None, (names, operation.get("x-permission-note"))))


def _operation(verb: str, path: str, operation: JSON) -> Iterator[str]:
    yield f"## `{verb.upper()} {path}`"
    yield operation["description"]
    facts = [f"- [Permission](index.md): {_permission(operation)}"]
    if body := operation.get("requestBody"):
        facts.append(f"- Body{'' if body['required'] else ' (optional)'}: {_body(body)}")
    for status, response in operation["responses"].items():
        if status == "200":
            facts.append(f"- Response: {_body(response)}")
        elif status != "default":
            facts.append(f"- Status {status}: {response['description']}")
    facts.append(f"- [Blocking](../http.md#blocking-queries): {'yes' if operation['x-blocking'] else 'no'}")
    yield "\n".join(facts)
    rows = [
        (f"`{each['name']}`", _type(each["schema"]), "Required. " * each["required"] + each["description"])
        for each in operation["parameters"]
        if each["in"] == "query"
    ]
    yield _table(("parameter", "type", "meaning"), rows)
    yield f"```console\n{operation['x-example']}\n```"


def _record(name: str, schema: JSON) -> Iterator[str]:
    yield f"## {name}"
    yield _type(schema) if "anyOf" in schema else schema.get("description", "")
    fields = schema.get("properties", {}).items()
    rows = [(f"`{field}`", _type(value), value.get("description", "")) for field, value in fields]
    yield _table(("field", "type", "meaning"), rows)


def _file(title: str) -> str:
    return title.lower().replace(" ", "-") + ".md"


def make_pages(document: JSON) -> dict[str, str]:
    """Return an index, a page for each tag and one for the records, by the names of their files."""
    pages: dict[str, list[str]] = {tag["name"]: [] for tag in document["tags"]}
    for path, operations in document["paths"].items():
        for verb, operation in operations.items():
            pages[operation["tags"][0]] += _operation(verb, path, operation)
    pages["Records"] = [block for item in document["components"]["schemas"].items() for block in _record(*item)]
    files = {_file(title): [f"# {title}", *blocks] for title, blocks in pages.items()}
    files["index.md"] = [make_index(document, has_pages=True)]
    return {name: "\n\n".join(filter(None, blocks)) for name, blocks in files.items()}


def make_index(document: JSON, *, has_pages: bool) -> str:
    """Return a table of the routes for each tag. @param has_pages: whether the other files are there to link to."""
    rows: dict[str, list[Sequence[str]]] = {tag["name"]: [] for tag in document["tags"]}
    for path, operations in document["paths"].items():
        for verb, operation in operations.items():
            purpose = operation["description"].partition(". ")[0].removesuffix(".")
            rows[operation["tags"][0]].append((f"`{verb.upper()} {path}`", purpose, _permission(operation)))
    blocks = ["# HTTP reference", _INTRODUCTION]
    blocks += ["These pages show [the OpenAPI document](openapi.json)."] * has_pages
    for title, routes in rows.items():
        heading = f"[{title}]({_file(title)})" if has_pages else title
        blocks += [f"## {heading}", _table(("route", "purpose", "permission"), routes)]
    return "\n\n".join(blocks)
