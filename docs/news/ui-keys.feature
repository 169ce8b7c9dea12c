The web UI shows size, lock and expiry of keys, searches in their values, shows the difference before a save, and with `kv_events` restores earlier versions and deleted keys.
