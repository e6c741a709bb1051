"""Publishes each row of an SQLite outbox once, with its trace, even if the relay is killed."""

import contextlib
import sqlite3
import uuid

from coracle_client import Coracle, Value

# docs:begin
SCHEMA = """
CREATE TABLE outbox (
    position INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    topic TEXT NOT NULL,
    body TEXT NOT NULL,
    traceparent TEXT
)
"""
LAST_BATCH = "outbox/shop"


def add_event(db: sqlite3.Connection, topic: str, body: str, traceparent: str | None) -> None:
    """Call this inside the database transaction that makes the change."""
    insert = "INSERT INTO outbox (id, topic, body, traceparent) VALUES (?, ?, ?, ?)"
    db.execute(insert, (str(uuid.uuid4()), topic, body, traceparent))


def relay_batch(c: Coracle, db: sqlite3.Connection) -> bool:
    """Publishes the oldest rows, and returns whether there were any."""
    txn = c.txn()
    if last := c.kv.get(LAST_BATCH):
        txn.when_revision(LAST_BATCH, last.mod_revision)
        with db:
            db.executemany("DELETE FROM outbox WHERE id = ?", [(id,) for id in last.value.json()])
    else:
        txn.when_exists(LAST_BATCH, False)

    select = "SELECT id, topic, body, traceparent FROM outbox ORDER BY position LIMIT 100"
    rows = db.execute(select).fetchall()
    if not rows:
        return False

    for _, topic, body, traceparent in rows:
        txn.publish(topic, body, headers={"traceparent": traceparent} if traceparent else None)
    txn.put(LAST_BATCH, Value.from_json([row[0] for row in rows]))
    txn.commit()  # If another relay was faster, this changes nothing.
    return True


# docs:end

if __name__ == "__main__":
    trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    with Coracle() as c, contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.execute(SCHEMA)
        db.execute("CREATE TABLE orders (name TEXT)")
        with db:
            db.execute("INSERT INTO orders VALUES ('order/1')")
            add_event(db, "orders.paid", "order/1", trace)

        while relay_batch(c, db):
            pass

        billing = c.topic("orders.paid").subscription("billing")
        billing.configure(start="first")
        (job,) = billing.receive(10)
        with job:
            assert job.value.text() == "order/1"
            assert job.traceparent == trace
