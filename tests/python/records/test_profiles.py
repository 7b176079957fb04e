"""Saved connections."""

import json
import shlex
import socket
import subprocess
from pathlib import Path

import pytest

from harness.paths import MILLRACE

from .support import Commands

pytestmark = pytest.mark.xdist_group("records")

LOGIN = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=saved --password-file -"
PASSWORD = r"pä\ss #=支付😀" + "\\"


class Terminal:
    """Runs commands with a new home directory."""

    def __init__(self, home: Path) -> None:
        self.home, self.profiles = home, home / ".config/millrace/profiles"

    def run(self, line: str, status: int = 0, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        argv, environment = [str(MILLRACE), *shlex.split(line)], {"HOME": str(self.home), **variables}
        done = subprocess.run(argv, input=stdin, env=environment, cwd=self.home, capture_output=True, text=True, timeout=150, check=False)
        assert done.returncode == status, (line, done.stdout, done.stderr)
        assert "支付" not in done.stdout + done.stderr, "the password is printed"
        return done


@pytest.fixture
def terminal(tmp_path: Path, cluster: Commands) -> Terminal:
    terminal = Terminal(tmp_path)
    terminal.run(f"profiles create main -b {cluster.broker.bootstrap}")
    return terminal


def test_options_win_over_variables_and_those_over_the_current_profile(terminal: Terminal, secured: tuple[Commands, Commands]) -> None:
    address = secured[0].broker.bootstrap
    secured[0].run("topics create only-in-other")
    terminal.run(f"profiles create 其他 -b {address}")
    terminal.run("profiles use main")

    def reaches_other(options: str, **variables: str) -> bool:
        return "only-in-other" in terminal.run(f"topics list {options}", **variables).stdout

    assert not reaches_other("")
    assert reaches_other("", MILLRACE_PROFILE="其他")
    assert reaches_other("", MILLRACE_BOOTSTRAP_SERVER=address)
    assert reaches_other(f"-b {address}", MILLRACE_PROFILE="main")
    assert not reaches_other("--profile main", MILLRACE_BOOTSTRAP_SERVER=address)
    assert "both" in terminal.run("topics list", 2, MILLRACE_PROFILE="main", MILLRACE_BOOTSTRAP_SERVER=address).stderr
    # The invalid setting ends the command before it connects to the default address.
    invalid = "topics list -X request.timeout.ms=x"
    assert "'main'" in terminal.run(invalid, 2).stderr and "'main'" not in terminal.run(invalid, 2, MILLRACE_PROFILE="").stderr


def test_a_change_names_its_cluster(terminal: Terminal, cluster: Commands, secured: tuple[Commands, Commands]) -> None:
    other = secured[0]
    terminal.run(f"profiles create other -b {other.broker.bootstrap}")
    terminal.run("profiles use other")
    named = f"profile 'other' ({other.broker.bootstrap})"
    terminal.run("topics create doomed")
    terminal.run("produce doomed", stdin="kept\n")
    terminal.run("topics copy doomed rescued --target-profile main")
    assert cluster.out("consume rescued --to latest") == "kept\n"
    assert "add --profile main" in terminal.run("topics describe zzzzzz --profile main", 1).stderr
    assert named in terminal.run("config set topic doomed retention.ms=1d").stderr
    assert f"{named}: delete" in terminal.run("topics delete doomed", 2).stderr
    assert named in terminal.run("topics delete doomed --yes").stderr


def test_a_saved_password_is_private_and_goes_only_to_its_address(terminal: Terminal, secured: tuple[Commands, Commands]) -> None:
    admin, shop = secured
    _, address, _, shop_login = shop.options
    admin.run("users create saved --password-file -", PASSWORD)
    terminal.run(f"profiles create secured -b {address} {LOGIN}", stdin=PASSWORD)
    terminal.run("profiles use secured")
    terminal.run("topics list")
    terminal.run("topics list -X sasl.password=wrong", 1)
    assert "add --profile secured" in terminal.run(f"topics list --command-config {shop_login}", 2).stderr
    terminal.run(f"topics list --command-config {shop_login} --profile secured")
    file = Path(json.loads(terminal.run("profiles list -o json").stdout)[1]["file"])
    assert [path.stat().st_mode & 0o777 for path in [file, terminal.profiles]] == [0o600, 0o700]

    # This listener has no logins, so an attempt would fail.
    assert terminal.run(f"topics list -b {admin.broker.bootstrap}").stderr.count("profile") == 0
    terminal.run("topics list", MILLRACE_BOOTSTRAP_SERVER=admin.broker.bootstrap)
    with socket.create_server(("127.0.0.1", 0)) as server:
        other = f"127.0.0.1:{server.getsockname()[1]}"
        for options in [
            f"--profile secured -b {other}",
            f"--profile secured -b {address},{other}",
            f"-X bootstrap.servers={other}",
            f"-X sasl.oauthbearer.token.endpoint.url=http://{other}",
        ]:
            assert "does not belong to the profile 'secured'" in terminal.run(f"topics list {options}", 2).stderr
    assert "neither TLS nor logins" in terminal.run("apply -f .", 2).stderr

    file.write_text(file.read_text().replace("SASL_PLAINTEXT", "SASL_SSL"))
    for setting in ["security.protocol=SASL_PLAINTEXT", "ssl.endpoint.identification.algorithm="]:
        assert "does not belong" in terminal.run(f"topics list -X {setting}", 2).stderr
    file.chmod(0o644)
    assert "chmod 600" in terminal.run("topics list", 1).stderr
    terminal.run(f"profiles create secured -b {admin.broker.bootstrap} --replace")
    assert file.read_text() == f"bootstrap.servers={admin.broker.bootstrap}\n"
    terminal.run("topics list")


def test_a_broken_profile_never_means_the_default_address(terminal: Terminal, cluster: Commands) -> None:
    address = f"-b {cluster.broker.bootstrap}"
    for arguments in [f"../outside {address}", "no-address", f"misspelled {address} -X securty.protocol=SSL"]:
        terminal.run(f"profiles create {arguments}", 2)
    assert "already exists" in terminal.run(f"profiles create main {address}", 1).stderr
    assert "did you mean 'main'" in terminal.run("profiles use mian", 1).stderr
    terminal.run("profiles use main")
    file = terminal.profiles / "main.properties"
    file.write_text("")
    for line in ["topics list", "profiles list"]:
        assert "bootstrap.servers is missing" in terminal.run(line, 1).stderr
    file.unlink()
    assert "there is no profile 'main'" in terminal.run("topics list", 1).stderr
    terminal.run(f"topics list {address}")
    terminal.run(f"profiles create main {address}")
    terminal.run("profiles delete main")
    assert list(terminal.profiles.iterdir()) == []
