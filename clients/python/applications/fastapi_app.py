"""A FastAPI application that holds claims in dependencies and in endpoints."""

import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI

import coracle_client as cc

client, async_client = cc.Coracle(), cc.AsyncCoracle()
gpus = client.semaphore("gpus", limit=4, wait="1m")


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    with client:
        async with async_client:
            yield


app = FastAPI(lifespan=lifespan)


def permit() -> Iterator[cc.Held]:
    with gpus as held:
        yield held


def lock(name: str) -> Iterator[int]:
    with client.lock(name):
        yield threading.get_ident()


@app.get("/gpu")
def gpu(held: Annotated[cc.Held, Depends(permit)]) -> int:
    time.sleep(0.02)
    held.check()
    return held.token


@app.get("/hold/{name}")
async def hold(thread: Annotated[int, Depends(lock)]) -> int:
    await async_client.latch("finish").wait_open()
    return thread


@app.get("/lock/{name}")
def acquire(name: str) -> int:
    with client.lock(name):
        return threading.get_ident()


@app.get("/nested/{outer}/{inner}")
async def nested(outer: str, inner: str) -> str:
    try:
        async with async_client.lock(outer):
            await async_client.latch("both").count_down(outer)
            await async_client.latch("both").wait_open()
            async with async_client.lock(inner):
                return "done"
    except cc.ProblemError as error:
        return error.code
