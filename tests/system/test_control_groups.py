"""Tests for L{txconsul.system.control_groups}."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.control_groups import process_limits


class ControlGroupTests(SynchronousTestCase):
    def limits(self, groups, files):
        root = Path(self.mktemp())
        paths = {root / "sys/fs/cgroup" / name: text for name, text in files.items()}
        for path, text in {root / "proc/self/cgroup": groups, **paths}.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        limits = process_limits(root)
        return limits.millicores, limits.memory_max, limits.memory_used

    def test_version2(self):
        """
        With cgroups v2, the memory limit and usage come from the process's group. The CPU limit of a parent group is
        reported only if that group has been throttled.
        """
        files = {"a/b/cpu.max": "max 1000", "a/cpu.max": "100 1000", "a/b/memory.max": "9", "a/b/memory.current": "7"}
        self.assertEqual(self.limits("0::/a/b", files | {"a/cpu.stat": "nr_throttled 3"}), (100, 9, 7))
        self.assertEqual(self.limits("0::/a/b", files | {"a/cpu.stat": "nr_throttled 0"}), (0, 9, 7))

    def test_version1(self):
        """
        With cgroups v1 in a container, the limits are read from the top of the hierarchy. A memory limit of 2**62 bytes
        is reported as no limit.
        """
        files = {"cpu/cpu.cfs_quota_us": "250", "cpu/cpu.cfs_period_us": "1000", "cpu/cpu.stat": "nr_throttled 1"}
        files |= {"memory/memory.limit_in_bytes": str(1 << 62), "memory/memory.usage_in_bytes": "7"}
        self.assertEqual(self.limits("2:cpu:/docker/a\n1:memory:/docker/a", files), (250, 0, 0))
