"""
Prepared queries, found by id, by name or, for templates, by a prefix of the name.

Names are case-insensitive. A name is unique and must not be the id of another query. Otherwise a user with write access
to one query could replace the responses of another.

Source: Consul's documentation of the prepared query HTTP API.
"""

from __future__ import annotations

from txconsul.errors import InvalidRequest, invalid_as
from txconsul.language.go.quote import quote
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.state.db.table import with_indexes
from txconsul.state.db.uuid_keys import query_key
from txconsul.state.query_template import QueryTemplate
from txconsul.state.schema.tables import Tables

_INDEX = "prepared-queries"


Found = list[PreparedQuery]


class MissingQueryID(InvalidRequest):
    """The request contains no query id."""

    text = "Missing Query ID"


class PreparedQueries:
    """Reads and writes prepared queries."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        #: The compiled templates, each with the record from which it was compiled.
        self._compiled: dict[str, tuple[PreparedQuery, QueryTemplate]] = {}

    # ---- reading ----

    @property
    def index(self) -> int:
        """The index of the queries; never 0."""
        return self._tables.index(_INDEX) or 1

    def get(self, id: str) -> tuple[int, PreparedQuery | None]:
        """
        @return: C{(index, query)}.
        @raise InvalidRequest: the id is not a UUID.
        """
        return self.index, self._tables.prepared_queries.rows.get(query_key(id))

    def list(self) -> tuple[int, Found]:
        """@return: C{(index, queries)}: all, sorted by id."""
        rows = self._tables.prepared_queries.rows
        return self.index, [rows[key] for key in sorted(rows)]

    def resolve(self, id_or_name: str, segment: str) -> PreparedQuery | None:
        """
        Find a query by id, then by name, then the template whose name is the longest prefix of C{id_or_name}. Templates
        are rendered.

        @param segment: the network segment of the agent that received the request.
        @raise InvalidRequest: the name is empty, a template was requested by its id, or it cannot be rendered.
        """
        if not id_or_name:
            raise MissingQueryID()
        tables = self._tables
        rows = tables.prepared_queries.rows
        if UUID_TEXT.fullmatch(id_or_name):
            query = rows.get(query_key(id_or_name))
            if query is not None:
                if query.template.type:
                    raise InvalidRequest("prepared query templates can only be resolved up by name, not by ID")
                return query
        name = id_or_name.lower()
        key = self._id_by_name(name) or self._template_for(name)
        if key is None:
            return None
        query = rows[key]
        return self._template(key, query).render(id_or_name, segment) if query.template.type else query

    def _id_by_name(self, name: str) -> str | None:
        keys = self._tables.prepared_queries_by_name.keys(name)
        return keys[0] if keys else None

    def _template_for(self, name: str) -> str | None:
        """The template whose name is the longest prefix of C{name}."""
        templates, lengths = self._tables.query_templates_by_name, self._tables.query_templates_by_length.names()
        prefixes = [name[:length] for length in lengths if isinstance(length, int) and length <= len(name)]
        longest = max((prefix for prefix in prefixes if prefix in templates), key=len, default=None)
        return None if longest is None else templates.keys(longest)[0]

    def _template(self, key: str, query: PreparedQuery) -> QueryTemplate:
        cached = self._compiled.get(key)
        if cached is None or cached[0] is not query:
            cached = self._compiled[key] = (query, QueryTemplate(query, is_stored=True))
        return cached[1]

    # ---- writing ----

    def set(self, index: int, query: PreparedQuery) -> None:
        """
        Create a query, or replace the one with its id.

        @raise InvalidRequest: there is no id, the name is used by another query, the session does not exist, or the
            template cannot be compiled.
        """
        if not query.id:
            raise MissingQueryID()
        tables = self._tables
        rows = tables.prepared_queries.rows
        key = query_key(query.id)
        present = rows.get(key)
        name = query.name.lower()
        if name:
            namesake_key = self._id_by_name(name)
            if namesake_key is not None and namesake_key != key:
                raise InvalidRequest(f"name '{query.name}' aliases an existing query name")
        elif query.template.type:
            unnamed_keys = tables.query_templates_by_name.keys("")
            if unnamed_keys and unnamed_keys[0] != key:
                raise InvalidRequest("a query template with an empty name already exists")
        if UUID_TEXT.fullmatch(query.name) and query_key(query.name) in rows:
            raise InvalidRequest(f"name '{query.name}' aliases an existing query ID")
        if query.session and query.session.lower() not in tables.sessions.rows:
            raise InvalidRequest(f"invalid session {quote(query.session)}")
        query = with_indexes(query, index, present)
        if query.template.type:
            with invalid_as("failed compiling template"):
                self._template(key, query)
        tables.prepared_queries.put(key, query)
        tables.indexes.put(_INDEX, index)

    def delete(self, index: int, id: str) -> None:
        """
        Delete a query, if it exists.

        @raise InvalidRequest: the id is not a UUID.
        """
        with invalid_as("failed prepared query delete"):
            key = query_key(id)
        if key in self._tables.prepared_queries.rows:
            self._remove(index, key)

    def delete_of_session(self, index: int, session: str) -> None:
        """Delete the queries that are bound to a session."""
        for key in self._tables.prepared_queries_by_session.keys(session.lower()):
            self._remove(index, key)

    def _remove(self, index: int, key: str) -> None:
        self._tables.prepared_queries.remove(key)
        self._compiled.pop(key, None)
        self._tables.indexes.put(_INDEX, index)
