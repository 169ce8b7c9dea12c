`members`, `info`, `catalog`, `kv get`, `intention`, `doctor` and the other commands that read print one JSON document with `-format=json`.
