"""The C{Flags} by which Consul's clients mark the keys of locks and semaphores."""

MUTEX_FLAGS = 0x2DDCCBC058A50C18
SEMAPHORE_FLAGS = 0xE0F69A2BAA414DE0
