"""How records are written: JSON, HashiCorp's msgpack, protobuf."""
