"""A cluster whose history is read and undone through its API and the command line."""

from io import BytesIO

from tests.agent.grpc_services.calling import ROOT, GRPCTestCase
from tests.cli.invoking import invoke
from txconsul.cli.api_client import APIClient, APIResponse

EVENTS = {"enabled": True}


def defaults(name, protocol="http", **more):
    return {"Kind": "service-defaults", "Name": name, "Protocol": protocol, **more}


def intentions(name, **actions):
    sources = [{"Name": source, "Action": action} for source, action in actions.items()]
    return {"Kind": "service-intentions", "Name": name, "Sources": sources}


class HistoryTestCase(GRPCTestCase):
    """@ivar via: the name of the agent that gets the requests."""

    via = "server1"

    def ask(self, method, path, body=b"", token=ROOT, **headers):
        return self.cluster[self.via].ask(method, f"/v1/{path}", body, {"X-Consul-Token": token, **headers})

    def write(self, path, body=b"", token=ROOT, method="PUT"):
        response = self.ask(method, path, body, token)
        self.assertEqual(response.status, 200, response.body)
        return response.json() if response.body else None

    def delete(self, path, token=ROOT):
        return self.write(path, b"", token, "DELETE")

    def read(self, path):
        response = self.ask("GET", path)
        return response.json() if response.status == 200 else None

    def admin(self, description):
        """Return the secret and the accessor ID of a new management token."""
        made = self.write("acl/token", {"Description": description, "Policies": [{"Name": "global-management"}]})
        return made["SecretID"], made["AccessorID"]

    def token_with(self, rules):
        """Return the secret of a new token."""
        policy = self.write("acl/policy", {"Name": f"rules{len(self.read('acl/policies'))}", "Rules": rules})
        return self.write("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]

    def page(self, query="", token=ROOT):
        return self.write(f"txconsul/history?{query}", b"", token, "GET")

    def rows(self, query="", token=ROOT):
        return self.page(query, token)["Changes"]

    def last(self, query=""):
        """Return the index of the newest change."""
        return self.rows(query)[0]["Index"]

    def connect(self, settings):
        return APIClient(settings, lambda request: self.exchange(request))

    def exchange(self, request):
        body = request.body if isinstance(request.body, bytes) else b"".join(request.body or ())
        headers = {name: value for name, value in request.headers.items() if name != "Content-Length"}
        response = self.cluster[self.via].ask(request.method, request.target, body, headers)
        return APIResponse(response.status, response.headers, BytesIO(response.body))

    def command(self, status, *words, token=ROOT):
        """Run a command that must have this exit status, and return its output and its errors."""
        outcome = invoke(*map(str, words), agent=self, environment={"CONSUL_HTTP_TOKEN": token})
        text = outcome.out.decode() + outcome.err
        self.assertEqual(outcome.status, status, text)
        return text
