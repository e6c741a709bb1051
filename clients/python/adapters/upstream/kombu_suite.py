"""Applies all of kombu's shared transport tests. Its other files are for one transport each."""

import os

import pytest
from kombu import Connection
from t.integration import common

LIVE, DEAD = os.environ["TEST_BROKER"], os.environ["DEAD_BROKER"]


@pytest.fixture
def connection() -> Connection:
    return Connection(LIVE)


@pytest.fixture
def invalid_connection() -> Connection:
    return Connection(DEAD, transport_options={"timeout": 0.2})


@pytest.fixture
def failover_connection() -> Connection:
    return Connection(f"{DEAD};{LIVE}")


class test_BasicFunctionality(common.BasicFunctionality):
    pass


class test_ExchangeTypes(common.BaseExchangeTypes):
    pass


class test_TimeToLive(common.BaseTimeToLive):
    pass


class test_Priority(common.BasePriority):
    pass


class test_Message(common.BaseMessage):
    pass


class test_EventLoop(common.BaseEventLoop):
    pass


class test_Failover(common.BaseFailover):
    pass
