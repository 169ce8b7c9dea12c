`txconsul plugins` explains why a plugin is not found, and the example package works with `pip install -e`.
