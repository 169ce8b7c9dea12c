With `routing=true`, `mesh:` callers and httpx obey resolvers and splitters.
