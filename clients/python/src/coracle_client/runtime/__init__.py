"""Lets one implementation serve both the sync and the asyncio client.

All logic is written once, as coroutines that wait only through a `Wire`. The sync client's wire
blocks instead of suspending, so `blocking.run` can run such a coroutine without an event loop.
Whatever must continue while the application is busy runs on the `Background` thread, and the two
sides notify each other with `Signal`.
"""
