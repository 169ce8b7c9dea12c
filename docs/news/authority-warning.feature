The doctor warns 90 days before the end of an authority's certificate, instead of 28.
