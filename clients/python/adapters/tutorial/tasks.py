"""A first Celery application. Start its worker here with `celery -A tasks worker`."""

from celery import Celery

app = Celery("tasks", backend="coracle://")
app.conf.broker_transport = "coracle_client.celery:Transport"  # Connects to CORACLE_URL.


@app.task
def add(x, y):
    return x + y
