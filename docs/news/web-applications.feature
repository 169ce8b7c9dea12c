Web applications get an ASGI wrapper that registers them and drains before uvicorn stops, and a transport for httpx (`txconsul[httpx]`) that sends `http://web.service.consul/` to a healthy instance.
