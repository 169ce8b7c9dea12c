`examples/shop` is a small, whole application with its tests.
