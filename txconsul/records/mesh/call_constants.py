"""The paths, names and limits of observed calls. Commands import this without the records, which take long to load."""

#: Where users ask, and where a program reports to its agent.
PATH, REPORT_PATH = "/v1/txconsul/mesh/calls", "/v1/txconsul/mesh/report-calls"
#: The first release whose servers know reports and queries. Older ones would log an error for each.
FIRST_RELEASE = (0, 17, 0)
#: The key in a proxy's C{Config} that makes Envoy report, and the reason of the gap without it.
SETTING = "txconsul_observe_calls"
NOT_SET = f"Envoy reports only with {SETTING} = true"
#: The reason of the gap of a destination that is asked for by its name, and of which nothing is known.
NO_INSTANCE = "there is no instance in the mesh, and no complete record"
#: A proxy or program names each active caller, and each open connection, once in so many seconds.
SEEN_SECONDS = 30
#: An agent reports once in so many seconds.
REPORT_SECONDS = 60
#: The most calls in one report, and the most instances.
CALLS_MAX, WATCHED_MAX = 1000, 5000
#: The longest SPIFFE ID of a caller, and the highest count.
URI_CHARACTERS_MAX, COUNT_MAX = 1024, 2**53
#: What a rehearsed change does to a caller: it is denied, or permissions or a JWT decide about each request.
DENIED, DEPENDS = "denied", "depends"
