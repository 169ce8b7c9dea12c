The history names the sources of changed intentions, and `history -source`, its route and the client filter by them.
