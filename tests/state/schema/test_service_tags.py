"""The list of services with their tags is the same as one computed from all instances."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.records.catalog.services import NodeService
from txconsul.state.schema.tables import Tables


def afresh(tables: Tables) -> dict[str, list[str]]:
    """Compute the list from all instances."""
    found: dict[str, dict[str, None]] = {}
    for _, service in sorted(tables.services.rows.items()):
        found.setdefault(service.service, {}).update(dict.fromkeys(service.tags or ()))
    return {name: list(tags) for name, tags in sorted(found.items())}


class ServiceTagsTests(SynchronousTestCase):
    """Instances are added, changed and removed."""

    @slow
    def test_sameAsAfresh(self) -> None:
        """
        After random changes and rollbacks, the cached list of services and their tags equals one computed from all
        instances, also for names that differ only in case.
        """
        rng, tables = Random(3), Tables()
        for _ in range(2000):
            mark = tables.mark()
            for _ in range(rng.randrange(4)):
                key = (f"n{rng.randrange(4)}", f"s{rng.randrange(3)}")
                if rng.random() < 0.3:
                    if key in tables.services.rows:
                        tables.services.remove(key)
                else:
                    name = rng.choice(("web", "Web", "db", "a"))
                    tags = tuple(rng.sample("xyz", rng.randrange(4))) or None
                    port = rng.randrange(2)
                    tables.services.put(key, NodeService(id=key[1], service=name, tags=tags, port=port))
                if rng.random() < 0.5:
                    tables.service_tags.all()
            if rng.random() < 0.3:
                tables.rollback(mark)
            self.assertEqual(list(tables.service_tags.all().items()), list(afresh(tables).items()))

    def test_givenAway(self) -> None:
        """A list of services and tags that was returned earlier does not change when a service's tags change."""
        tables = Tables()
        tables.services.put(("n", "s"), NodeService(id="s", service="web", tags=("a",)))
        given = tables.service_tags.all()
        tables.services.put(("n", "s"), NodeService(id="s", service="web", tags=("b",)))
        self.assertEqual(tables.service_tags.all(), {"web": ["b"]})
        self.assertEqual(given, {"web": ["a"]})
