"""Faults that last for a block of code. Afterwards the cluster is healthy again."""

import contextlib
import random
from collections.abc import Iterator

from .application import Application
from .checks import check_not_healthy


@contextlib.contextmanager
def broker_down(app: Application, node: int, is_killed: bool = True) -> Iterator[None]:
    print(f"    {'kill' if is_killed else 'stop'} broker {node}", flush=True)
    broker = app.cluster.brokers[node]
    if is_killed:
        broker.kill()
    else:
        broker.stop()
    check_not_healthy(app, f"broker {node} is down")
    yield
    app.cluster.start()
    app.wait_until_healthy()


def coordinator_killed(app: Application, service: str) -> contextlib.AbstractContextManager[None]:
    return broker_down(app, app.groups(service)[service]["coordinator"])


def any_fault(app: Application, choices: random.Random) -> contextlib.AbstractContextManager[None]:
    """A killed broker, a stopped one, or no fault."""
    node, kind = choices.randrange(3), choices.choice(["kill", "stop", None])
    return broker_down(app, node, kind == "kill") if kind else contextlib.nullcontext()
