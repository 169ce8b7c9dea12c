"""The objects of a set, their changes, and what each kind of object has to declare."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.findings import Findings
from txconsul.cli.commands.apply.marks import SetMark, checksum
from txconsul.cli.commands.apply.record_format import as_version
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient, NeededPermission
from txconsul.cli.objects.differences import as_json, field_differences
lazy from txconsul.records.hidden_fields import hide_change

#: The type and the name of an object. The name is in lower case, unless it is that of a key.
ObjectID = tuple[str, str]

OF_THE_CLUSTER = "it belongs to the cluster itself"
CHANGED_MEANWHILE = "somebody else has changed it during this run"


@dataclass(frozen=True, slots=True)
class SetObject:
    """
    An object in a file or in the cluster.

    @ivar type: for users, such as C{policy} or C{service-defaults}.
    @ivar content: what is compared, without the mark and without what servers add.
    @ivar file: the path of its file, for messages; empty if it is stored.
    @ivar stored: the fields that the API has returned.
    @ivar reserved: why no set may have this stored object.
    @ivar has_hidden_values: the server has hidden secrets, so the content has those of the file.
    @ivar losses: lines that say what any write of this stored object drops, since no file can have it.
    @ivar claim: what its mark and the records of the last runs say together.
    """

    kind: SetKind
    type: str
    name: str
    content: Any
    file: str = ""
    stored: Mapping[str, Any] = field(default_factory=dict)
    mark: SetMark = SetMark()  # noqa: RUF009
    reserved: str = ""
    has_hidden_values: bool = False
    losses: tuple[str, ...] = ()
    claim: SetMark = SetMark()  # noqa: RUF009

    @property
    def id(self) -> ObjectID:
        """What identifies the object."""
        return self.type, self.name if self.kind.IS_CASE_SENSITIVE else self.name.lower()

    @property
    def version(self) -> int:
        """What a record has for the state of this stored or written object."""
        return as_version(self.kind.state_number(self))

    def has_content_of(self, other: SetObject) -> bool:
        """Whether two objects are equal. Unlike for Python, 1 is not true."""
        is_equal: bool = self.content == other.content
        return is_equal and (isinstance(self.content, bytes) or as_json(self.content) == as_json(other.content))

    def __str__(self) -> str:
        return f"{self.type} {self.name}"


Objects = Mapping[ObjectID, SetObject]


class SetChange(NamedTuple):
    """
    A write or a deletion.

    @ivar target: the object of the file; for a deletion, the stored one.
    @ivar old: the stored object; None if it is new.
    """

    target: SetObject
    old: SetObject | None
    is_deletion: bool = False

    def __str__(self) -> str:
        return f"{self.target.file}: {self.target}" if self.target.file else str(self.target)


class SetFile(NamedTuple):
    """
    A file in the folder of a kind.

    @ivar path: for messages.
    @ivar name: its path below that folder, with slashes.
    @ivar key_prefix: that of the set.
    """

    path: str
    name: str
    data: bytes
    key_prefix: str = ""
    warn: Callable[[str], object] = lambda warning: None


class SetScope(NamedTuple):
    """
    The stored objects whose content a command needs.

    @ivar owners: the sets whose objects it needs.
    @ivar wanted: the objects of the files; None to read all objects.
    """

    owners: tuple[str, ...]
    key_prefix: str
    wanted: Objects | None


class Unreadable(Failed):
    """The objects of a kind cannot be listed. That matters only if the set has such files."""


class SetKind(ABC):
    """
    A kind of objects. The methods that get a client raise L{Failed} if a request fails.

    @cvar TYPE: of its objects, as in the paths of the API; empty for config entries, which have many.
    @cvar FOLDER: has its files.
    @cvar PLURAL: what messages call the objects.
    @cvar IS_SHARED: the primary datacenter has them for all.
    @cvar IS_DELETED_LAST: deletions wait for the changes of all other kinds, since those may still name the objects.
    @cvar HAS_MARKS: the objects say themselves which set has written them.
    @cvar SHOWS_NEW_CONTENT: a run prints the content of a new object, not only its name.
    @cvar CHANGES_PER_REQUEST: the most changes that one request makes.
    """

    TYPE: ClassVar[str] = ""
    FOLDER: ClassVar[str]
    PLURAL: ClassVar[str]
    IS_SHARED: ClassVar[bool] = False
    IS_DELETED_LAST: ClassVar[bool] = False
    IS_CASE_SENSITIVE: ClassVar[bool] = False
    HAS_MARKS: ClassVar[bool] = True
    SHOWS_NEW_CONTENT: ClassVar[bool] = False
    CHANGES_PER_REQUEST: ClassVar[int] = 1
    FILE_BYTES_MAX: ClassVar[int] = 4 << 20

    def datacenter(self, cluster: ClusterClient) -> DatacenterClient:
        """Return the datacenter that has the objects."""
        return cluster.primary if self.IS_SHARED else cluster.local

    def where(self, cluster: ClusterClient) -> str:
        """Return the end of a sentence that names the objects' datacenter, if it is not the agent's."""
        return " in the primary datacenter" if self.IS_SHARED and cluster.is_secondary else ""

    @abstractmethod
    def from_file(self, file: SetFile) -> SetObject:
        """Read an object, and validate it by itself. @raise TxconsulError: it is not valid."""

    @abstractmethod
    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        """Return the name and the data of an object's file. @raise Failed: it would have a secret, or lack a part."""

    @abstractmethod
    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterable[SetObject]:
        """Read the objects that the token may read. @raise Unreadable: there is no such list."""

    @abstractmethod
    def permissions(self, target: SetObject, access: str) -> Iterable[NeededPermission]:
        """Return what a token needs to C{read} or to C{write} an object of this name."""

    @abstractmethod
    def write(self, cluster: ClusterClient, owner: str, changes: list[SetChange]) -> Iterator[SetChange]:
        """Make changes in their order, and yield each when it is made. No change of somebody else is overwritten."""

    def state_number(self, one: SetObject) -> int:
        """Return a number that changes with an object. An index would not do: that of a route changes by itself."""
        return int(checksum(one.content), 16)

    def means_the_same(self, one: SetObject, other: SetObject) -> bool:
        """Return whether two objects differ at most in an order without meaning. Then no change by hand is at stake."""
        return one.has_content_of(other)

    def accident(self, change: SetChange) -> str:
        """Return why a file seems to be in the set by accident, and what to do; empty if it does not."""
        return ""

    def permissions_for_content(self, change: SetChange) -> Iterable[NeededPermission]:
        """Return what else a token needs for the new content of an object."""
        return ()

    def check(self, cluster: ClusterClient, change: SetChange) -> None:
        """
        Check a change against the cluster.

        @raise TxconsulError: this change is not possible in this cluster.
        """
        return

    def requires(self, one: SetObject) -> Iterable[ObjectID]:
        """Return the objects without which servers refuse this one."""
        return ()

    def uses(self, one: SetObject) -> Iterable[ObjectID]:
        """Return the objects that must not be deleted while this one exists."""
        return self.requires(one)

    def order(
        self, cluster: ClusterClient, changes: list[SetChange], stored: list[SetObject], findings: Findings
    ) -> list[SetChange]:
        """Return the changes of this kind in the order in which they are made. It makes no request."""
        return sorted(changes, key=lambda change: (change.is_deletion, change.old is not None, change.target.name))

    def differences(self, old: SetObject | None, new: SetObject) -> Iterable[str]:
        """Return lines that show how an object changes, without credentials."""
        before, after = hide_change(new.type, old.content if old else None, new.content)
        return field_differences(before or {}, after or {})
