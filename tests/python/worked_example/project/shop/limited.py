import asyncio
import time

from millrace.django import limits
from shop.models import note
from shop.tasks import fail, task, wait_for_file


@task(takes_context=True)
@limits(attempts=3, retry_delay=0.2)
def three_times(context, name, times=100):
    fail.func(context, name, times)
    return {"city": "Zürich 🏔 \0 \udcff", "number": 2**70}


@limits(attempts=1)
@task(takes_context=True)
def once(context, name):
    wait_for_file.func(context, name)


@task
@limits(attempts=1, timeout=1)
def hang(name):
    try:
        time.sleep(600)
    finally:
        note("ran", name=name)


@task
@limits(attempts=1, timeout=1)
async def hang_async(name):
    await asyncio.sleep(600)
