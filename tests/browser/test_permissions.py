"""The permissions of an intention in a browser."""

from tests.browser.meshes import MeshBrowserTestCase


class PermissionTests(MeshBrowserTestCase):
    def test_withoutMatch(self):
        """The form says what decides about a request that matches no permission, which depends on the last one."""
        self.write("service-defaults", "db", Protocol="http")
        permission = {"Action": "allow", "HTTP": {"PathExact": "/status"}}
        self.write("service-intentions", "db", Sources=[{"Name": "web", "Permissions": [permission]}])
        self.open("dc1/intentions/default:default:web:default:default:db")
        self.sees("the default policy allows, the caller's next intention decides")
        self.choose("Decision", "Deny")
        self.sees("the default policy decides, even if another intention denies the caller")
