`txconsul kv restore SNAPSHOT PREFIX` gets deleted keys back from a snapshot, without rolling back the rest of the datacenter.
