"""A Django application that queries its database inside locks. Importing it uses the client."""

import threading
import time

import django
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.http import HttpRequest, JsonResponse
from django.urls import path

import coracle_client as cc

client, second_client = cc.Coracle(), cc.Coracle()
config = client.kv.mirror("config/")
resolver = client.service("db").resolver()


def query() -> int:
    # If gevent patches after `--preload`, Django would share one connection among all greenlets.
    with connections.create_connection("default").cursor() as cursor:
        cursor.execute("SELECT 1")
        return int(cursor.fetchone()[0])


def locked(request: HttpRequest, name: str) -> JsonResponse:
    with client.lock(name) as held:
        client.kv.put(name, str(query()), fence=held)
    return JsonResponse(query(), safe=False)


def busy(request: HttpRequest) -> JsonResponse:
    """Outlasts the TTL of two clients' locks without yielding to another greenlet."""
    with client.lock("first", ttl=3), second_client.lock("second", ttl=3):
        end = time.monotonic() + 4
        while time.monotonic() < end:
            pass
        return JsonResponse(query(), safe=False)


def work(request: HttpRequest) -> JsonResponse:
    """Runs a worker and a health check, which both query the database."""
    stop, results = threading.Event(), []

    def handle(job: cc.Job) -> None:
        results.append(query())
        stop.set()

    with client.service("web").register(address="127.0.0.1", port=1, check=query, linger=0):
        client.service("web").pick(wait="30s")
        client.queue("jobs").send("job")
        client.queue("jobs").work(handle, concurrency=2, stop=stop)
    return JsonResponse(results, safe=False)


def copies(request: HttpRequest) -> JsonResponse:
    mode = config["config/mode"].text() if config else None
    instances = [it.id for it in resolver.instances]
    return JsonResponse({"mode": mode, "instances": instances})


urlpatterns = [
    path("locked/<name>", locked),
    path("busy", busy),
    path("work", work),
    path("copies", copies),
    path("ready", lambda request: JsonResponse({})),
]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DEBUG_PROPAGATE_EXCEPTIONS=True,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()
application = get_wsgi_application()
