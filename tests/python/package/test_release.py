"""`.ci/prepare-release`, in a copy of the files that it changes."""

import re
import shutil
import subprocess

import pytest

from harness.paths import CACHE, REPOSITORY, require

VERSION = re.search(r'^version = "(.+)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)[1]


@pytest.fixture
def checkout(tmp_path):
    for directory in [".ci", "broker/docs", "charts", "operator"]:
        shutil.copytree(REPOSITORY / directory, tmp_path / directory)
    for file in ["Cargo.toml", "README.md"]:
        shutil.copy(REPOSITORY / file, tmp_path)
    return tmp_path


def prepare(checkout, tag, repository):
    return subprocess.run([checkout / ".ci/prepare-release", tag, repository], capture_output=True, text=True, check=False)


def contents(checkout):
    return {path: path.read_bytes() for path in checkout.rglob("*") if path.is_file()}


@pytest.mark.ci
def test_the_readme_begins_with_the_published_image_chart_and_wheel(checkout):
    require("helm")
    assert prepare(checkout, f"v{VERSION}", "earlier/name").returncode == 0
    assert prepare(checkout, f"v{VERSION}", "Acme/Log").stdout == "IMAGE=ghcr.io/acme/log\n"

    readme = (checkout / "README.md").read_text()
    commands = readme.split("```")[1]
    assert f" ghcr.io/acme/log:{VERSION}\n" in commands
    assert f" oci://ghcr.io/acme/charts/millrace --version {VERSION} " in commands
    assert f"--no-index --find-links https://github.com/Acme/Log/releases/expanded_assets/v{VERSION} " in commands
    assert "Nothing is published" not in readme
    assert [path for path, content in contents(checkout).items() if b"earlier/" in content] == []

    assert len(re.findall("--set image.repository=millrace", readme)) == 1
    sources = "".join(path.read_text() for path in (checkout / "operator/src").rglob("*.rs"))
    assert 'default_value = concat!("ghcr.io/acme/log:"' in sources
    assert f"image: ghcr.io/acme/log:{VERSION}\n" in (checkout / "operator/tests/chart/snapshots/default.yaml").read_text()

    helm = [CACHE / "bin/helm", "template", checkout / "charts/millrace", "--kube-version=1.33.0"]
    rendered = subprocess.run(helm, capture_output=True, text=True, check=True).stdout
    assert set(re.findall(r"image(?:: |=)(\S+):", rendered)) == {"ghcr.io/acme/log"}


@pytest.mark.parametrize(
    ("tag", "repository", "error"),
    [("v999.0.0", "acme/log", "is not the version in Cargo.toml"), (f"v{VERSION}", "acme", "is not of the form OWNER/NAME")],
)
def test_wrong_arguments_change_nothing(checkout, tag, repository, error):
    before = contents(checkout)
    done = prepare(checkout, tag, repository)
    assert done.returncode == 1 and error in done.stderr
    assert contents(checkout) == before
