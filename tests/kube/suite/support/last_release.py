"""The image and the chart of the last release, from which tests upgrade."""

import os

import pytest

from harness.paths import REPOSITORY
from support.cluster import LocalNode, call

RELEASED = REPOSITORY / "target" / "image" / "last-release"
RELEASED_IMAGE = "millrace:released"


def load_last_release(node: LocalNode) -> None:
    """Gives the node the image, and compiles the release first if this machine has not done so yet."""
    output = call(REPOSITORY / "tests" / "kube" / "last-release")
    if not RELEASED.exists():
        assert not os.environ.get("CI"), output
        pytest.skip(output)
    node.load(RELEASED / "image.tar")
