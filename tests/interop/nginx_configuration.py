"""A configuration file for nginx."""

#: Only what is needed to run in the foreground, and in a directory of its own.
CONFIGURATION = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path temporary;
  proxy_temp_path temporary;
  fastcgi_temp_path temporary;
  scgi_temp_path temporary;
  uwsgi_temp_path temporary;
  server {{
    listen {site};
    location / {{ proxy_pass http://{agent}; }}
  }}
}}
"""
