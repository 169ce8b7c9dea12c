Reads and watches of the Python client take `consistency`, `max_age` and `datacenter`, and their results have an `age`; writes of keys take `datacenter`.
