`txconsul connect uvicorn` runs an unchanged FastAPI, Django or Flask application in the mesh without a proxy, with mutual TLS and intentions for each request.
