"""The Celery app of the tests. Its tasks leave their traces in the Redis at SHOP_URL."""

import json
import os
import socket
import subprocess
from functools import cache
from urllib.parse import urlsplit

import redis
from celery import Celery, Task, signals
from celery.exceptions import Ignore
from celery.worker import state
from celery.worker.control import control_command

print("an app may print while it is imported")
URL = os.environ["SHOP_URL"]
BROKER = os.environ.get("SHOP_BROKER", URL)
app = Celery("shop", broker=BROKER, backend=URL, task_routes={"shop.routed": {"queue": "by-route"}})
rpc = Celery("rpc", broker=URL, backend="rpc://")
traces = redis.Redis.from_url(URL, socket_timeout=None)


@signals.worker_ready.connect
def announce(**details):
    traces.rpush("ready", "yes")


@control_command()
def forget_revoked(panel):
    state.revoked.clear()


@app.task(bind=True)
def echo(self, *args, **kwargs):
    return [args, kwargs, self.request.headers]


@app.task(bind=True)
def wait(self):
    code, output = json.loads(traces.blpop(f"end:{self.request.id}")[1])
    if code == "retry":
        raise self.retry(countdown=3600)
    if code:
        raise ValueError(output)
    return output


@app.task(bind=True)
def stamp(self, seconds, fails=False):
    traces.rpush("stamps", json.dumps(self.request.headers))
    traces.blpop("nothing", seconds)
    if fails:
        raise EOFError


@app.task(bind=True)
def give_up(self, state):
    self.update_state(state=state, meta="the lock is taken")
    raise Ignore


@app.task
def run_script(script):
    subprocess.run(["/bin/sh", "-c", script], check=True)


@app.task(ignore_result=True)
def quiet():
    pass


@app.task
def routed():
    pass


@app.task(queue="by-task", serializer="yaml")
def decorated():
    pass


@cache
def open_sockets():
    plain, tuned = (socket.create_connection(("127.0.0.1", urlsplit(URL).port)) for _ in range(2))
    tuned.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 77)
    return plain, tuned


class Connected(Task):
    """Keeps connections in the publishing process, as a database driver does, and passes their settings to the task."""

    def apply_async(self, args, kwargs, **options):
        names = (socket.SOL_SOCKET, socket.SO_KEEPALIVE), (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
        return super().apply_async([[sock.getsockopt(*name) for name in names] for sock in open_sockets()], **options)


@app.task(base=Connected)
def connected(*settings):
    return settings
