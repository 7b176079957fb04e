"""Certificates, tokens and logins for secured brokers."""

import base64
import functools
import http.server
import json
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from .paths import MILLRACE

PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def run(*argv, **options) -> str:
    """The standard output of a command that must succeed."""
    done = subprocess.run(list(map(str, argv)), capture_output=True, text=True, timeout=150, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def create_ca(directory: Path, name: str) -> Path:
    """Returns NAME.crt. The key is in NAME.key."""
    certificate = directory / f"{name}.crt"
    # Python refuses a CA without a key usage.
    _request(name, "-keyout", certificate.with_suffix(".key"), "-out", certificate, "-addext", "keyUsage=critical,keyCertSign")
    return certificate


def issue(ca: Path, name: str) -> Path:
    """A PEM file with a key and a certificate for CN=NAME and this machine."""
    signed = ["-CA", ca, "-CAkey", ca.with_suffix(".key"), "-addext", "basicConstraints=CA:FALSE"]
    file = ca.with_name(f"{name}-of-{ca.stem}.pem")
    file.write_text(_request(name, *signed, "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-keyout", "-"))
    return file


def _request(name, *arguments) -> str:
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    return run("openssl", "req", "-x509", *key, "-subj", f"/CN={name}", *arguments)


def jaas(mechanism: str, **options: str) -> str:
    """A value of sasl.jaas.config."""
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    words = [f"org.apache.kafka.common.security.{module}", "required", *(f'{key}="{value}"' for key, value in options.items())]
    return " ".join(words) + ";"


def write_login(directory: Path, ca: Path, mechanism: str, user: str, password: str) -> Path:
    """A file of properties for SASL_SSL, which Kafka's tools and Millrace's commands read."""
    file = directory / f"{user}.properties"
    file.write_text(
        f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\nsasl.mechanism={mechanism}\n"
        f"sasl.jaas.config={jaas(mechanism, username=user, password=password)}\n"
    )
    return file


def commands(bootstrap: str, login: Path):
    """A function that runs a command of Millrace with a login."""
    return lambda *words, **options: run(MILLRACE, *words, "--bootstrap-server", bootstrap, "--command-config", login, **options)


def metric(broker, name: str, **labels: str) -> float:
    """The sum of the series of Millrace whose name ends with `name`, and that have these labels."""
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/metrics") as page:
        series = [line.rpartition(" ") for line in page.read().decode().splitlines() if not line.startswith("#")]
    wanted = [f'{label}="{value}"' for label, value in labels.items()]
    named = [(key, value) for key, _, value in series if key.partition("{")[0].endswith(name)]
    return sum(float(value) for key, value in named if all(label in key for label in wanted))


class Issuer:
    """Signs tokens with RS256. `keys` is its JWKS file. An OAuth token endpoint on loopback returns the tokens."""

    NAME, AUDIENCE = "https://issuer.example", "millrace"
    lifetime_s = 3600

    def __init__(self, directory: Path):
        directory.mkdir()
        self._directory, self._key, self.keys = directory, directory / "key.pem", directory / "jwks.json"
        run("openssl", "genrsa", "-out", self._key, 2048)
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", self._key, "-noout", "-modulus").partition("=")[2])
        key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "1", "n": _encode(modulus), "e": "AQAB"}
        self.keys.write_text(json.dumps({"keys": [key]}))
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(_TokenEndpoint, directory))
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def token(self, subject: str) -> dict[str, str]:
        """`token_file` and `token_url`."""
        now = int(time.time())
        claims = {"iss": self.NAME, "aud": self.AUDIENCE, "sub": subject, "iat": now, "exp": now + self.lifetime_s}
        signed = ".".join(_encode(json.dumps(part).encode()) for part in [{"alg": "RS256", "typ": "JWT", "kid": "1"}, claims])
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self._key], input=signed.encode())
        file = self._directory / f"{subject}.token"
        file.write_text(f"{signed}.{_encode(signature)}")
        return {"token_file": str(file), "token_url": f"http://127.0.0.1:{self._server.server_port}/{subject}"}


class _TokenEndpoint(http.server.BaseHTTPRequestHandler):
    def __init__(self, directory, *arguments):
        self._directory = directory
        super().__init__(*arguments)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        token = (self._directory / f"{Path(self.path).name}.token").read_text()
        self.wfile.write(json.dumps({"access_token": token}).encode())


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
