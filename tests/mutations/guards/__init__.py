"""C{tox -e mutate}: checks that each guard has a test that fails without it."""
