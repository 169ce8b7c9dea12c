A tutorial builds `examples/shop`, a small, whole application with its tests.
