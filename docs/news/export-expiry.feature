`kv export` warns if a key expires, since an export has no expiry times.
