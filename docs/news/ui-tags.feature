In the web UI, a click on a tag lists what has exactly that tag, and the heading of a filtered list counts the matches.
