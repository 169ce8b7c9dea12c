The doctor measures the links to servers, and names packet loss, dropped large packets, slow links, and a server outside the WAN pool.
