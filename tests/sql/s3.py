"""An S3 server on loopback with one bucket, `backups`. Prints its port, and then the method of each request.

It serves one request at a time, because moto's conditional create is not atomic among threads. Below the prefix
`minio` it refuses a create with status 304, as MinIO of 2023 does, and prints that status.
"""

import logging

from moto.s3.models import s3_backends
from moto.server import create_backend_app
from werkzeug.serving import make_server
from werkzeug.wrappers import Response

logging.getLogger("werkzeug").setLevel(logging.ERROR)
s3_backends["123456789012"]["aws"].create_bucket("backups", "us-east-1")
app = create_backend_app("s3")


def counted(request, respond):
    print(request["REQUEST_METHOD"], flush=True)
    if request["REQUEST_METHOD"] != "PUT" or not request["PATH_INFO"].startswith("/backups/minio/"):
        return app(request, respond)
    answer = Response.from_app(app, request, buffered=True)
    if answer.status_code == 412:
        print(304, flush=True)
        answer = Response(status=304)
    return answer(request, respond)


server = make_server("127.0.0.1", 0, counted)
print(server.port, flush=True)
server.serve_forever()
