"""What policies, roles and auth methods have in common in a set."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from txconsul.cli.api_client import RequestBody
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.findings import ProblemKind, RunStopped
from txconsul.cli.commands.apply.marks import SetMark, make_mark, read_mark, split_mark, with_mark
from txconsul.cli.commands.apply.objects import CHANGED_MEANWHILE, SetChange, SetKind, SetObject, Unreadable
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient, NeededPermission
from txconsul.records.codec.apipath import api_path


def write_if_unchanged(
    datacenter: DatacenterClient, method: str, path: str, stored: Mapping[str, Any] | None, body: RequestBody = None
) -> Any:
    """
    Write or delete an ACL object by check-and-set, and return the response's JSON.

    @param stored: the object as this run has read or written it; None for a new one.
    @raise RunStopped: it has changed since.
    """
    response = datacenter.request(method, path, body, (200, 409), cas=str(stored["ModifyIndex"] if stored else 0))
    if response.status == 409:
        response.read()
        raise RunStopped(ProblemKind.CONFLICT, CHANGED_MEANWHILE)
    return response.json()


class ACLSetKind(SetKind):
    """A kind of ACL objects. Their mark is at the end of their description."""

    IS_DELETED_LAST = True

    @abstractmethod
    def put(self, datacenter: DatacenterClient, owner: str, new: SetObject, old: SetObject | None) -> None:
        """Create or replace an object."""

    def stubs(self, cluster: ClusterClient) -> list[dict[str, Any]]:
        """Return the API's list of the objects. @raise Unreadable: ACLs are disabled."""
        if not cluster.has_acls:
            raise Unreadable("ACLs are disabled")
        return self.datacenter(cluster).read(f"/v1/acl/{self.FOLDER}") or []

    def path(self, old: SetObject | None) -> str:
        """Return the path of a stored object, or that for a new one."""
        return api_path(f"/v1/acl/{self.TYPE}", *([old.stored.get("ID", old.name)] if old else []))

    def mark_of(self, stored: dict[str, Any], content: object) -> SetMark:
        """Compare the mark of a stored object with a content."""
        return read_mark(split_mark(stored.get("Description", ""))[1], self.TYPE, stored["Name"], content)

    def marked(self, owner: str, name: str, content: dict[str, Any]) -> dict[str, Any]:
        """Return the fields that write an object with its mark."""
        mark = make_mark(owner, self.TYPE, name, content)
        return content | {"Name": name, "Description": with_mark(content.get("Description", ""), mark)}

    def require_name(self, name: str, in_fields: str) -> None:
        """
        Compare the name in a file with the file's own name.

        @raise Failed: a file's fields have another name than the file.
        """
        if in_fields and in_fields.lower() != name.lower():
            raise Failed(f'Name is "{in_fields}", but the file is that of the {self.TYPE} {name}')

    def permissions(self, target: SetObject, access: str) -> Iterable[NeededPermission]:
        return [NeededPermission(access, "acl")]

    def check(self, cluster: ClusterClient, change: SetChange) -> None:
        if not change.is_deletion:
            return
        target = change.target
        selection = {self.TYPE.replace("-", ""): target.stored.get("ID", target.name)}
        for datacenter in dict.fromkeys([self.datacenter(cluster), cluster.local]):
            if tokens := datacenter.read("/v1/acl/tokens", **selection):
                others = f" and {len(tokens) - 1} more" if len(tokens) > 1 else ""
                problem = f"it is in no file, but the token {tokens[0]['AccessorID']}{others} would lose it"
                raise RunStopped(ProblemKind.DELETION, f"{problem}. {self._advice_for(tokens)}")
        if self.IS_SHARED and cluster.is_secondary:  # the comparison knows only the local datacenter's rules
            for rule in cluster.primary.read("/v1/acl/binding-rules") or ():
                if (rule["BindType"], rule["BindName"].lower()) == target.id:
                    problem = f"it is in no file, but the primary datacenter's {rule['AuthMethod']} binds it"
                    raise RunStopped(ProblemKind.DELETION, problem)

    def _advice_for(self, tokens: list[dict[str, Any]]) -> str:
        """Return the steps after which no token has an object any more."""
        delete = f'"txconsul acl token delete -accessor-id={tokens[0]["AccessorID"]}"'
        methods = sorted({token["AuthMethod"] for token in tokens if token.get("AuthMethod")})
        if not methods:
            return f'Take it from each with "txconsul acl token update", or delete them, as with {delete}'
        ends = [token.get("ExpirationTime") for token in tokens]
        wait = f"wait until the last has expired, at {max(map(str, ends))}, or " if all(ends) else ""
        return (
            f"Logins with the auth method {', '.join(methods)} have made such tokens. Keep the file for now, and apply"
            f" only the removal of its binding rules. Then {wait}delete the tokens, as with {delete}"
        )

    def is_as_read(self, datacenter: DatacenterClient, change: SetChange) -> bool:
        """Return whether an object is still as this run has read it. Servers refuse a second one with the same name."""
        if change.old is None:
            return True
        current = datacenter.read(self.path(change.old))
        return current is not None and current["ModifyIndex"] == change.old.stored["ModifyIndex"]

    def write(self, cluster: ClusterClient, owner: str, changes: list[SetChange]) -> Iterator[SetChange]:
        datacenter = self.datacenter(cluster)
        for change in changes:
            self.check(cluster, change)  # a token may have got the object meanwhile
            if not self.is_as_read(datacenter, change):  # agents of Consul and of 0.17.0 ignore the check-and-set
                raise RunStopped(ProblemKind.CONFLICT, CHANGED_MEANWHILE)
            if change.is_deletion:
                write_if_unchanged(datacenter, "DELETE", self.path(change.old), change.target.stored)
            else:
                self.put(datacenter, owner, change.target, change.old)
            yield change
