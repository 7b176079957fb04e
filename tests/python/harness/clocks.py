"""Changes the wall clock of single brokers."""

import subprocess
from pathlib import Path

from .broker import Broker

SOURCE = Path(__file__).parents[2] / "tests/broker/data/clock_ahead.c"


def make_adjustable(broker: Broker) -> None:
    """Takes effect at the broker's next start."""
    library = broker.directory / "clock_ahead.so"
    if not library.exists():
        subprocess.run(["cc", "-shared", "-fPIC", SOURCE, "-o", library], check=True)
    broker.environment = {"LD_PRELOAD": str(library)}


def set_ahead(broker: Broker, seconds: float) -> None:
    new = broker.directory / "ahead.new"
    new.write_text(str(int(seconds)))
    new.rename(broker.directory / "ahead")
