HTTP checks follow redirects to HTTPS and to other ports of the same host name, say why they do not follow one, and speak HTTP/2.
