"""A Django application with the manual's settings, under gunicorn with three workers."""

import http.client
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from common import PATIENCE, until
from packages import WithWheel, recipes

MODELS = """
from django.db import models

class Order(models.Model):
    name = models.TextField(unique=True)
    number = models.IntegerField()
"""
VIEWS = """
import os, pathlib, signal
from django.db import transaction
from django.http import HttpResponse
from django.urls import path
from shop.models import Order

@transaction.atomic
def order(request, name):
    # Two transactions that overlap would take the same number.
    Order.objects.create(name=name, number=Order.objects.count())
    if name == "stuck":
        pathlib.Path("stuck").write_text(str(os.getpid()))
        signal.pause()
    return HttpResponse(str(os.getpid()))

urlpatterns = [path("<name>", order)]
"""
REPORT = """
import json
from django.db import connection
from shop.models import Order
check = connection.cursor().execute("PRAGMA integrity_check").fetchall()
print(json.dumps([check, list(Order.objects.order_by("number").values_list("name", "number", "note"))]))
"""


@pytest.mark.long
class Django(WithWheel):
    def project(self, settings):
        self.python("-m", "django", "startproject", "web", ".")
        (self.dir / "shop").mkdir()
        (self.dir / "shop/__init__.py").touch()
        (self.dir / "shop/models.py").write_text(MODELS)
        (self.dir / "web/urls.py").write_text(VIEWS)
        with (self.dir / "web/settings.py").open("a") as file:
            file.write(f"{settings}\nINSTALLED_APPS += ['shop']\n")
        self.migrate()

    def migrate(self):
        self.python("manage.py", "makemigrations", "shop")
        self.assertIn("Applying shop.", self.python("manage.py", "migrate"))

    def serve(self):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port, fd = listener.getsockname()[1], listener.fileno()
            command = [sys.executable, "-m", "gunicorn", "-w", "3", "--timeout", str(PATIENCE), "-b", f"fd://{fd}", "web.wsgi"]
            env = {**self.options["env"], "HOME": self.dir, "XDG_RUNTIME_DIR": self.dir}
            with (self.dir / "log").open("w") as log:
                server = subprocess.Popen(command, cwd=self.dir, env=env, pass_fds=[fd], stderr=log, start_new_session=True)
        self.addCleanup(server.wait, PATIENCE)
        self.addCleanup(os.killpg, server.pid, signal.SIGKILL)

    def order(self, name):
        """The worker that has acknowledged the order, or None if it was killed."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as client:
            try:
                client.request("GET", f"/{name}")
                answer = client.getresponse()
                body = answer.read()
            except (ConnectionError, http.client.IncompleteRead):
                return None
        self.assertEqual(answer.status, 200, (self.dir / "log").read_text()[-4000:])
        return int(body) if body else None

    def check(self, settings):
        self.project(settings)
        self.serve()
        names, acknowledged, broken, stop = itertools.count(), {}, [], threading.Event()

        def client():
            # The pause leaves a turn for `migrate`: SQLite's busy handler is not fair.
            while not stop.wait(0.03):
                name = f"order{next(names)}"
                if worker := self.order(name):
                    acknowledged[name] = worker
                else:
                    broken.append(name)

        def wait_for(condition):
            until(lambda: condition() or any(one.done() for one in clients))
            for one in clients:
                if one.done():
                    one.result()

        def more_orders(count):
            goal = len(acknowledged) + count
            wait_for(lambda: len(acknowledged) >= goal)

        with ThreadPoolExecutor(5) as pool:
            clients = [pool.submit(client) for _ in range(4)]
            try:
                more_orders(60)
                wait_for(lambda: len(set(acknowledged.copy().values())) == 3)
                # SQLite has to build the table anew for this column.
                (self.dir / "shop/models.py").write_text(f"{MODELS}    note = models.TextField(db_default='none')\n")
                self.migrate()
                more_orders(20)
                self.assertEqual(broken, [])
                first_workers, mark = set(acknowledged.copy().values()), self.dir / "stuck"
                stuck = pool.submit(self.order, "stuck")
                wait_for(lambda: mark.exists() and mark.read_text())
                # The first one is in the middle of a transaction.
                for worker in [int(mark.read_text()), *first_workers - {int(mark.read_text())}]:
                    os.kill(worker, signal.SIGKILL)
                    more_orders(15)
                self.assertIsNone(stuck.result())
            finally:
                stop.set()
        for one in clients:
            one.result()
        self.assertLessEqual(len(broken), 2)
        check, rows = json.loads(self.python("manage.py", "shell", "-v0", "-c", REPORT))
        self.assertEqual(check, [["ok"]])
        self.assertEqual([row[1:] for row in rows], [[number, "none"] for number in range(len(rows))])
        self.assertEqual({row[0] for row in rows} - set(broken), set(acknowledged))
        return len(rows)

    def test_workers_write_through_a_migration_and_kills(self):
        count = self.check(recipes("Django")[0])
        self.assertEqual(self.quorate("sqlite", "db", "site.db", "SELECT count(*) FROM shop_order"), str(count))

    def test_an_ordinary_file_does_the_same(self):
        """It tests only this test."""
        self.check(f"{recipes('Django')[0]}DATABASES['default']['NAME'] = BASE_DIR / 'ordinary.db'")
