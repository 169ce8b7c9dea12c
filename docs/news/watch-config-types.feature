`watch_config` takes pydantic models, paths, durations and enums, leaves out byte order marks and the line ending of a single line, and warns of keys that match no field.
