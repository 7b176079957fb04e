"""The browser of the tests of the status page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from harness.browser import chromium

if TYPE_CHECKING:
    from playwright.sync_api import Browser


@pytest.fixture(scope="module")
def browser(broker_kind: str) -> Iterator[Browser]:
    if broker_kind != "millrace":
        pytest.skip("Apache Kafka has no status page")
    with chromium() as browser:
        yield browser
