"""Every page of the web UI in a browser: its address, its width, and what axe-core says about its accessibility."""

from typing import Any
from unittest import SkipTest

from tests import long_search
from tests.browser.browser import MANAGER, BrowserTestCase
from tests.browser.scripts import AXE, COLOURS, FAULTS, GO

#: The ID of nothing.
UNKNOWN = "00000000-0000-0000-0000-00000000abcd"

#: Paths below C{/ui/}, each with a text of its page.
PAGES = {
    "": "2 failing services",
    "dc1": "2 failing services",
    "dc1/services": "Services",
    "dc1/services/web": "refused",
    "dc1/services/web/instances": "refused",
    "dc1/services/web/instances/n1/web/health-checks": "refused",
    "dc1/services/web/instances/n1/web/upstreams": "No upstreams",
    "dc1/services/web/instances/n1/web/addresses": "Addresses",
    "dc1/services/web/intentions": "→",
    "dc1/services/web/topology": "Upstreams",
    "dc1/services/web/routing": "Protocol",
    "dc1/services/web/tags": "No tags",
    "dc1/nodes": "n1",
    "dc1/nodes/n1/health-checks": "refused",
    "dc1/nodes/n1/service-instances": "web",
    "dc1/nodes/n1/lock-sessions": "deploy",
    "dc1/nodes/n1/round-trip-time": "No round-trip times",
    "dc1/nodes/one/metadata": "consul-version",
    "dc1/nodes/n9": "There is no such node",
    "dc1/kv": "Key/Value",
    "dc1/kv/a/": "New key",
    "dc1/kv/a/b": "Rename…",
    "dc1/kv/a/b/edit": "Rename…",
    "dc1/kv/a/b/edit?tab=history": "kv_events",
    "dc1/kv/a/?filter=x&in=values": "1 key found",
    "dc1/kv/a/create": "in a/",
    "dc1/intentions": "db",
    "dc1/intentions/create": "New intention",
    "dc1/intentions/default:default:web:default:default:db": "Deny",
    "dc1/routing-config/web": "Resolver",
    "dc1/config": "1 source",
    "dc1/config/create": "Valid",
    "dc1/config/service-intentions/db": "JSON or HCL",
    "dc1/history?kind=service-intentions&name=db": "txconsul undo",
    "dc1/overview/server-status": "leader",
    "dc1/datacenters": "No other datacenter has joined",
    "dc1/members": "2 alive",
    "dc1/members/wan": "one.dc1",
    "dc1/requests": "By client",
    "dc1/peers": "east",
    "dc1/peers/east": "pending",
    "dc1/peers/east/exported-services": "No services",
    "settings": "Colours",
    "dc1/nothing": "There is no such page",
}
WITHOUT_ACCESS_CONTROL = {"dc1/acls/tokens": "Access control is off"}
WITH_ACCESS_CONTROL = {
    "dc1/acls/tokens": "Initial Management Token",
    "dc1/acls/tokens/create": "Only valid in dc1",
    "dc1/acls/tokens/00000000-0000-0000-0000-000000000002": "Anonymous Token",
    "dc1/acls/policies": "global-management",
    "dc1/acls/policies/create": "What it allows",
    "dc1/acls/policies/00000000-0000-0000-0000-000000000001": "intentions of all services",
    "dc1/acls/roles": "operators",
    "dc1/acls/roles/create": "New role",
    "dc1/acls/binding-rules/create?authmethod=unknown": "Selector",
    "dc1/acls/auth-methods": "No auth methods",
    f"dc1/acls/tokens/{UNKNOWN}": "There is no such token",
    f"dc1/acls/policies/{UNKNOWN}": "There is no such policy",
    f"dc1/acls/roles/{UNKNOWN}": "There is no such role",
    "dc1/acls/policies/no-id": "There is no such policy",
    "dc1/acls/auth-methods/unknown": "There is no such auth method",
}
#: What cannot be found. The browser notes such a failed request as an error, by itself.
MISSING = ("/kv/txconsul%2Fsets", "/node/n9", "/auth-method/unknown", UNKNOWN)


class PageTests(BrowserTestCase):
    """Without access control."""

    pages = {**PAGES, **WITHOUT_ACCESS_CONTROL}
    for_axe = pages
    refused: tuple[str, ...] = (*MISSING, "/v1/acl/tokens")

    def setUp(self) -> None:
        """Something for each page."""
        super().setUp()
        self.register("web", "critical", "refused")
        self.register("api", "warning", "slow")
        self.api("PUT", "/v1/kv/a/b", b"x")
        self.api("PUT", "/v1/connect/intentions/exact?source=web&destination=db", {"Action": "deny"})
        self.api("PUT", "/v1/session/create", {"Node": "n1", "Name": "deploy", "NodeChecks": []})
        self.api("POST", "/v1/peering/token", {"PeerName": "east"})

    def test_everyPage(self) -> None:
        """Consul's addresses show their pages, without an error, and none is wider than a telephone."""
        self.resize(390)
        for path, text in self.pages.items():
            self.open(path)
            self.sees(text)
            wide = self.browser.execute_script("return document.documentElement.scrollWidth - innerWidth")
            self.assertLessEqual(wide, 0, path)
        errors = [one["message"] for one in self.browser.get_log("browser") if one["level"] == "SEVERE"]
        self.assertEqual([one for one in errors if not any(path in one for path in self.refused)], [])

    @long_search
    def test_accessibility(self) -> None:
        """axe-core finds nothing serious, in light colours, and in dark ones in a narrow window."""
        if not AXE.is_file():
            raise SkipTest("the npm package axe-core is not installed: script/npm-packages")
        self.open("dc1/nothing")
        self.browser.execute_script(AXE.read_text("utf-8"))  # only once: to load it costs more than to run it
        for path, text in self.for_axe.items():
            for step, shown in (("dc1/nothing", "There is no such page"), (path, text)):  # no text of the last page
                self.browser.execute_script(GO, step)
                self.sees(shown)
            for colours, width in (("light", 1280), ("dark", 390)):
                self.resize(width)
                self.browser.execute_script(COLOURS, colours)
                found: Any = self.browser.execute_async_script(FAULTS)
                self.assertEqual(found, [], f"{path}, {colours}, {width} pixels")


class PagesWithAccessControlTests(PageTests):
    """With access control."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}
    pages = {**PAGES, **WITH_ACCESS_CONTROL}
    for_axe = WITH_ACCESS_CONTROL  # the others look the same
    refused = (*MISSING, "/v1/txconsul/diagnosis")  # before the login

    def setUp(self) -> None:
        """A role, and a user who is logged in."""
        super().setUp()
        policies = [{"Name": "global-management"}]
        self.api("PUT", "/v1/acl/role", {"Name": "operators", "Description": "on call", "Policies": policies})
        self.open("")
        self.log_in()

    def test_readOnly(self) -> None:
        """A token that may write nothing cannot begin a change, also where the name is not typed yet."""
        token = self.api("PUT", "/v1/acl/token", {"Policies": [{"Name": "builtin/global-read-only"}]})
        self.click("Log out")
        self.log_in(token["SecretID"])
        for path, button, reason in (
            ("kv/a/", "New key", 'key:write for any name in "a/"'),
            ("kv/a/b/edit", "Copy…", "key:write."),
            ("intentions", "New intention", "intention:write."),
            ("config", "New entry", "service:write or intention:write or mesh:write."),
            ("config/create", "Save…", "mesh:write."),
        ):
            self.open(f"dc1/{path}")
            self.is_disabled(button, reason)
        self.open("dc1/intentions/create")
        self.sees("lacks the permission intention:write")
        self.assertFalse(self.named("Save").is_enabled())
