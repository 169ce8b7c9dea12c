The web UI shows gossip members and live requests, and can transfer leadership, force a member to leave, and download a snapshot.
