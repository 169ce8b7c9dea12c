"""How records are written: JSON, HashiCorp's msgpack, protobuf (layer 0)."""
