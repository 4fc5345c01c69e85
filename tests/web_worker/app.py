"""The application behind nginx. It appends each job that it has done to the file `done`."""

import os
import signal
import time
from collections.abc import Iterator

from flask import Flask, Response, request

app = Flask(__name__)


@app.post("/job")
def job() -> Response:
    login = request.authorization
    if login is None or (login.username, login.password) != ("shop", "a/b#c"):
        return Response(status=401)
    key, step, kind = request.headers["Hutong-Key"], request.json["step"], request.json["kind"]
    if kind == "raises":
        raise RuntimeError("this job is bad")
    if kind == "crashes":
        os.kill(os.getpid(), signal.SIGKILL)

    def work() -> Iterator[str]:
        yield "working\n"
        if kind == "breaks-off" and not os.path.exists("broke-off"):
            open("broke-off", "w").close()
            raise RuntimeError("this job fails once, after its status")
        time.sleep(0.05)
        with open("done", "a") as done:
            done.write(f"{key} {step}\n")
        yield "done\n"

    return Response(work())
