"""
What is known about each recent question, whatever its letter case and the form of its query.

An entry is either watched or not. A watched entry is not used after the data from which it was made has changed, so it
answers without a read. Any other entry answers only after a read has returned the same result again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from weakref import ref

from txconsul.api.dns.address_answers import AddressAnswers
from txconsul.api.dns.authoritative_responses import DNSSubject
from txconsul.api.dns.catalog_lookups import IDoor, Instances, Read
from txconsul.api.dns.message import HEADER_BYTES, QUESTION_POINTER, RECORD_FIELDS, SRV
from txconsul.api.dns.queries import DNSQuery, Form, lower_question
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.door.read_responses import View

#: Responses in random order that are kept for one question and form.
VARIANTS = 16
#: Uses of these responses until one of them is made again.
REFRESH_TURNS = 64
#: Forms for which an entry keeps responses.
FORMS_MAX = 8
#: Watches of one entry; with more, it is made anew. Each client of a prepared query makes another request.
WATCHES_MAX = 4 * VARIANTS

#: Bytes in memory, beside those of the content: of an entry, a watch, a response, bytes in a list, and a reference.
_ENTRY_BYTES, _WATCH_BYTES, _RESPONSE_BYTES, _ITEM_BYTES, _ROW_BYTES = 750, 700, 230, 45, 8
#: Bytes of a header without the ID.
_HEADER_BYTES = HEADER_BYTES - 2
#: The start of an SRV record in the answer to a question.
_SRV_START = QUESTION_POINTER + SRV.to_bytes(2, "big")


class _Responses:
    """
    The encoded responses to one question in one form.

    If their records are in random order, there are several, which are used in turn, and one is made again from time to
    time. In the long run, each instance appears as often as without a cache.

    @param domain_bytes: those of the encoded domain at the end of the question's name.
    """

    __slots__ = ("_domain", "_is_random", "_turns", "_variants", "size")

    def __init__(self, is_random: bool, domain_bytes: int) -> None:
        self._is_random = is_random
        self._domain = slice(-4 - domain_bytes, -4)
        self._variants: list[tuple[bytes, list[bytes], int]] = []
        self._turns = 0
        self.size = _RESPONSE_BYTES

    def get(self, question: bytes) -> bytes | None:
        """The next response, without its ID; None if the caller has to make one."""
        if self._is_random:
            if not self._turns:
                return None
            self._turns -= 1
        header, pieces, _ = self._variants[self._turns % len(self._variants)]
        return header + question + question[self._domain].join(pieces)

    def add(self, header: bytes, pieces: list[bytes]) -> None:
        """
        Add a response, in place of the oldest if there are enough.

        @param pieces: its records, split where they repeat the domain as it is written in the question.
        """
        variants = self._variants
        size = _RESPONSE_BYTES + len(pieces) * _ITEM_BYTES + sum(map(len, pieces))
        variants.append((header, pieces, size))
        self.size += size - (variants.pop(0)[2] if len(variants) > VARIANTS else 0)
        self._turns = REFRESH_TURNS if len(variants) == VARIANTS else 0


def _split_at_domain(records: bytes, domain: bytes) -> list[bytes] | None:
    """
    Prepare encoded records for questions in any letter case. Compressed names are pointers to the question, and follow
    it by themselves. The targets of SRV records are never compressed, so the domain is cut out of them.

    @return: None if the bytes of the domain are anywhere else.
    """
    pieces = records.split(domain)
    for piece in pieces[:-1]:
        data_bytes = len(piece) + len(domain) - len(QUESTION_POINTER) - RECORD_FIELDS.size
        if not piece.startswith(_SRV_START) or int.from_bytes(piece[10:12], "big") != data_bytes:
            return None
    return pieces


class CachedQuestion:
    """
    What is known about one question. If it is about the instances of a service, the entry is for one result of their
    read.

    @ivar key: the question in lower case.
    @ivar addresses: if they are all that the response has; else it is made from records and kept in C{responses}.
    @ivar responses: by their form, and by whether the question is in lower case.
    @ivar instances: the result, if the entry is watched and needs it. Only then does something else keep it in memory.
    @ivar watches: each read that is watched, and the function that ends this; None if the entry is not watched.
    @ivar followed_view: the entry is valid only while this is current, which is cheaper than a watch of its own.
    @ivar generation: see L{AnswerCache.clear}.
    """

    __slots__ = (
        "_view",
        "addresses",
        "followed_view",
        "generation",
        "instances",
        "key",
        "responses",
        "size",
        "subject",
        "watches",
    )

    def __init__(
        self, question: bytes, subject: DNSSubject, view: View | None = None, addresses: AddressAnswers | None = None
    ) -> None:
        """@param view: identifies the result."""
        self.key = lower_question(question)
        self.subject = subject
        self._view = None if view is None else ref(view)
        self.addresses = addresses
        self.responses: dict[tuple[Form, bool], _Responses] | None = None
        self.instances: Instances | None = None
        self.watches: tuple[tuple[Sequence[Read], Callable[[], None]], ...] | None = None
        self.followed_view: ref[View] | None = None
        self.generation = 0
        self.size = _ENTRY_BYTES + 2 * len(question) + (0 if addresses is None else len(addresses) * _ITEM_BYTES)

    def is_for(self, view: View | None) -> bool:
        """Whether the entry was made from the result with this view."""
        return view is not None and self._view is not None and self._view() is view

    def response(self, question: bytes, form: Form) -> bytes | None:
        """A response without its ID; None if the caller has to make one."""
        # Only the records of a service have their name in the letter case of the question.
        if self.addresses is not None and (self.subject.request is not None or question == self.key):
            return self.addresses.encode(question, form)
        responses = self.responses and self.responses.get((form, question == self.key))
        return responses.get(question) if responses else None


def _stop_watches(entry: CachedQuestion) -> None:
    for _, unwatch in entry.watches or ():
        unwatch()


class AnswerCache:
    """The entries, by their questions."""

    def __init__(self, door: IDoor, budget: Budget) -> None:
        self._door = door
        self.entries: SizedCache[bytes, CachedQuestion] = SizedCache("dns", budget, on_evicted=_stop_watches)
        self._generation = 0
        self._permission_watches: list[Callable[[], None] | None] = []

    def watched(self) -> int:
        """The number of entries that answer without a read."""
        return sum(entry.watches is not None and self.get(entry.key) is entry for entry in self.entries.values())

    def get(self, question: bytes) -> CachedQuestion | None:
        """The entry of a question in any letter case."""
        entry = self.entries.get(question) or self.entries.get(lower_question(question))
        if entry is None or entry.generation != self._generation:
            return None
        if entry.followed_view is not None and not ((view := entry.followed_view()) and view.generation.is_current):
            return None
        return entry

    def put(self, entry: CachedQuestion) -> None:
        """Add an entry, in place of any other for its question."""
        self._remove(entry.key)
        entry.generation = self._generation
        self.entries.put(entry.key, entry, entry.size)

    def follow_view(self, entry: CachedQuestion, view: View) -> None:
        """Use an entry without a read, until a view is dropped or any permission changes."""
        self._watch_permissions()
        entry.followed_view = ref(view)
        entry.watches = entry.watches or ()

    def watch(self, entry: CachedQuestion, reads: Sequence[Read], instances: Instances | None = None) -> bool:
        """
        Arrange to drop a cache entry when the result of one of C{reads} changes. They must be from this reactor turn.
        @param instances: service instances to keep with the entry.
        @return: whether the changes can be watched.
        """
        key = entry.key
        if self.get(key) is not entry:
            return False
        watches = entry.watches or ()
        for watched_reads, _ in watches:
            reads = [read for read in reads if read not in watched_reads]
        if reads:
            if len(watches) >= WATCHES_MAX:
                self._remove(key)
                return False
            self._watch_permissions()
            unwatch = self._door.watch(reads, lambda: self._remove(key))
            if unwatch is None:
                return False
            watches += ((reads, unwatch),)
        entry.watches = watches
        if instances is not None:
            entry.instances = instances
        self._grow(entry, len(reads) * _WATCH_BYTES + len(instances or ()) * _ROW_BYTES)
        return True

    def _watch_permissions(self) -> None:
        """Clear the cache when ACLs change. The watches of the entries are called too, but that takes several turns."""
        if not self._permission_watches:
            self._permission_watches = [self._door.watch((), self.clear), self._door.watch_token("", self.clear)]

    def add_response(self, entry: CachedQuestion, query: DNSQuery, response: bytes, is_random: bool) -> None:
        """
        Keep a response with an entry.

        @param response: without its ID.
        @param is_random: whether another response to the same query may differ.
        """
        question = query.question
        is_lowercase = question == entry.key
        labels = query.decoded.name[-entry.subject.domain_labels :]  # all of them for a name outside the domain
        domain_bytes = sum(map(len, labels)) + len(labels) + 1
        records = response[_HEADER_BYTES + len(question) :]
        pieces = [records] if is_lowercase else _split_at_domain(records, question[-4 - domain_bytes : -4])
        if pieces is None or self.get(entry.key) is not entry:
            return
        by_form = entry.responses = entry.responses or {}
        responses = by_form.get((query.form, is_lowercase))
        freed_bytes = 0 if responses is None else responses.size
        if responses is None:
            if len(by_form) >= FORMS_MAX:
                freed_bytes = by_form.pop(next(iter(by_form))).size
            responses = by_form[query.form, is_lowercase] = _Responses(is_random, domain_bytes)
        responses.add(response[:_HEADER_BYTES], pieces)
        self._grow(entry, responses.size - freed_bytes)

    def _grow(self, entry: CachedQuestion, size: int) -> None:
        entry.size += size
        self.entries.grow(entry.key, size)

    def _remove(self, key: bytes) -> None:
        entry = self.entries.pop(key)
        if entry is not None:
            _stop_watches(entry)

    def clear(self) -> None:
        """Use none of the present entries any more. They are replaced or evicted later, so this takes no time."""
        self._generation += 1
        watches, self._permission_watches = self._permission_watches, []  # the token may have been replaced
        for unwatch in filter(None, watches):
            unwatch()

    def close(self) -> None:
        """Remove all entries, and end all watches."""
        for entry in self.entries.values():
            self._remove(entry.key)
        self.clear()
