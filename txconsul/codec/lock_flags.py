"""The values of a key's C{Flags} that mark it as a lock or a semaphore, as in Consul's client library for Go."""

MUTEX_FLAGS = 0x2DDCCBC058A50C18
SEMAPHORE_FLAGS = 0xE0F69A2BAA414DE0
