"""
Tests of a Go program, with HashiCorp's API client and its test harness, which starts C{consul} from PATH: here, ours.

They are skipped where there is no Go, or where its modules cannot be fetched.
"""

import os
import shlex
import shutil
import subprocess
from pathlib import Path
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from tests.real.forking import stand_in
from tests.real.process import environment

#: Seconds to fetch and compile the modules for the first time.
COMPILE_SECONDS = 900

GO_MOD = """module txconsul.example
go 1.22
require (
	github.com/hashicorp/consul/api v1.32.1
	github.com/hashicorp/consul/sdk v0.16.2
)
"""

GO_TEST = """package example

import (
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/sdk/testutil"
	"github.com/hashicorp/consul/sdk/testutil/retry"
)

func start(t *testing.T, change testutil.ServerConfigCallback) *testutil.TestServer {
	server, err := testutil.NewTestServerConfigT(t, change)
	for more := 60; err != nil && more > 0; more-- { // the machine may be too busy for a while
		server, err = testutil.NewTestServerConfigT(t, change)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Stop() })
	server.WaitForLeader(t)
	return server
}

func TestKeysAndServices(t *testing.T) {
	server := start(t, nil)
	server.WaitForSerfCheck(t)
	server.SetKVString(t, "a", "1")
	server.AddAddressableService(t, "web", "passing", "127.0.0.1", 80, []string{"v1"})
	client, err := api.NewClient(&api.Config{Address: server.HTTPAddr})
	if err != nil {
		t.Fatal(err)
	}
	pair, _, err := client.KV().Get("a", nil)
	if err != nil || pair == nil || string(pair.Value) != "1" {
		t.Fatal(pair, err)
	}
	retry.RunWith(retry.ThirtySeconds(), t, func(r *retry.R) { // the catalog may get it after the response
		found, _, err := client.Health().Service("web", "v1", true, nil)
		if err != nil || len(found) != 1 || found[0].Service.Port != 80 {
			r.Fatal(found, err)
		}
	})
}

func TestAccessControl(t *testing.T) {
	server := start(t, func(c *testutil.TestServerConfig) {
		c.ACL.Enabled = true
		c.ACL.DefaultPolicy = "deny"
		c.ACL.Tokens.InitialManagement = "root"
	})
	client, err := api.NewClient(&api.Config{Address: server.HTTPAddr})
	if err != nil {
		t.Fatal(err)
	}
	pair := &api.KVPair{Key: "a", Value: []byte("1")}
	if _, err := client.KV().Put(pair, nil); err == nil {
		t.Fatal("anybody may write")
	}
	if _, err := client.KV().Put(pair, &api.WriteOptions{Token: "root"}); err != nil {
		t.Fatal(err)
	}
}
"""


class GoTests(SynchronousTestCase):
    """A module in a folder of its own, and C{consul} in PATH."""

    def setUp(self) -> None:
        if shutil.which("go") is None:
            raise SkipTest("go is not installed")
        self.folder = Path(self.mktemp()).absolute()
        programs = self.folder / "bin"
        programs.mkdir(parents=True)
        consul = programs / "consul"
        # The harness gives a server two seconds. On a busy machine, loading the modules alone takes longer.
        consul.write_text(f'#!/bin/sh\nexec {shlex.join(stand_in("txconsul"))} "$@"\n')
        consul.chmod(0o755)
        (self.folder / "go.mod").write_text(GO_MOD)
        (self.folder / "example_test.go").write_text(GO_TEST)
        self.environ = environment(PATH=f"{programs}{os.pathsep}{os.environ['PATH']}")

    def go(self, *words: str) -> tuple[int, str]:
        """Run C{go}. @return: its status and output."""
        done = subprocess.run(
            ["go", *words],
            cwd=self.folder,
            env=self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMPILE_SECONDS,
        )
        return done.returncode, done.stdout

    def test_harness(self) -> None:
        """The test server harness starts servers, and the Go client works with them."""
        status, said = self.go("mod", "tidy")
        if status:
            raise SkipTest(f"Go's modules cannot be fetched: {said.strip().splitlines()[-1:]}")
        status, said = self.go("test", "-count=1", "./...")
        self.assertEqual(status, 0, said)
