`mesh:` servers and the built-in proxy close the open connections of a caller that changed intentions deny.
