# No new agent starts until you set either secure or invitation_file.

# txconsul.service names this directory too.
data_dir = "/var/lib/txconsul"

# On every server:
# server = true

# Only for the first start of the first server. With an empty data directory, it creates a new cluster.
# secure = true

# On every other agent: a file from "txconsul invite create" that the user txconsul can read.
# For a cluster without invitations, delete this setting. The agent is then open unless you set up TLS and ACLs.
invitation_file = ""

# If this machine does not have exactly one private address:
# bind_addr = "10.0.0.1"
