"""Copies between records."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.base import Record
from txconsul.records.copying import FieldsOf, copier


class Host(Record, frozen=True):
    name: str = ""
    zone: str = ""


class Program(Record, frozen=True):
    name: str = ""
    port: int = 0


class Process(Record, frozen=True):
    host_name: str = ""
    name: str = ""
    port: int = 0
    zone: str = ""


class CopierTests(SynchronousTestCase):
    def test_places(self):
        """
        L{copier} copies each field to the target's field of the same name, with or without the source's prefix. Fields
        named in C{given} come from keyword arguments, and those in C{without} are skipped.
        """
        join = copier(Process, FieldsOf(Host, "host_"), FieldsOf(Program), given="port")
        process = join(Host("a", "east"), Program("web", 80), port=443)
        self.assertEqual(process, Process("a", "web", 443, "east"))
        self.assertEqual(copier(Host, FieldsOf(Process, "host_", without="name port"))(process), Host("a", "east"))
        self.assertEqual(copier(Process, FieldsOf(Program))(Program("web", 80)), Process(name="web", port=80))

    def test_refused(self):
        """
        L{copier} raises C{TypeError} if a source field has no field in the target, if two sources would fill one field,
        or if C{without} names an unknown field.
        """
        for target, sources, message in [
            (Program, [FieldsOf(Host)], "Host.zone has no place in Program"),
            (Process, [FieldsOf(Host), FieldsOf(Program)], "Program.name has no place in Process"),
            (Process, [FieldsOf(Host, without="port")], "Host.port has no place in Process"),
        ]:
            self.assertEqual(str(self.assertRaises(TypeError, copier, target, *sources)), message)
