"""Requests to the HTTP API of a cluster: persistent connections, logins, and the change to another broker."""

from __future__ import annotations

import base64
import json
import os
import random
import re
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse, HTTPSConnection
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

BINARY = "application/vnd.kafka.binary.v2+json"
IDLE_CONNECTIONS_MAX = 16
# Firewalls and load balancers forget idle connections without closing them.
IDLE_SECONDS_MAX = 30.0
# The broker's limit. It closes the connection during a larger body, which would look like an outage.
REQUEST_BYTES_MAX = 8 * 2**20
RESPONSE_BYTES_MAX = 256 * 2**20
PAUSE_SECONDS_MAX = 2.0
# Proxies send 502 and 504.
RETRIABLE = frozenset({408, 429, 500, 502, 503, 504})
# The head of a broker's successful response.
_USUAL_HEAD = re.compile(
    rb"HTTP/1\.1 200 OK\r\ncontent-type: [ -~]*\r\ncontent-length: (\d{1,9})\r\ndate: [ -~]*\r\n\r\n"
)


class ApiError(Exception):
    """A request has failed."""


class RefusedError(ApiError):
    """The broker refuses the request, and would refuse it again."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status
        """The HTTP status, or 0 if the broker's certificate is not trusted."""


class UnavailableError(ApiError):
    """No broker has confirmed the request in time. It may have taken effect."""

    def __init__(self, message: str, retry_after: float = 0) -> None:
        super().__init__(message)
        self.retry_after = retry_after
        """The pause in seconds that the broker has asked for."""


class Position(NamedTuple):
    """Where a record is stored in its topic."""

    partition: int
    offset: int


class _Address(NamedTuple):
    url: str
    is_tls: bool
    host: str
    port: int
    path: str
    host_header: str


class _Response(HTTPResponse):
    """The standard library parses headers as an e-mail, which takes longer than a short job."""

    def begin(self) -> None:
        head = _USUAL_HEAD.match(self.fp.peek())
        if not head:
            return super().begin()
        self.fp.read(head.end())
        self.status, self.length, self.chunked, self.will_close = 200, int(head[1]), False, False
        self.headers = HTTPMessage()


class Client:
    """Connects to one of several brokers. Threads can share it, and it can be used after a fork.

    `url` is a list of URLs, or a text with commas. `token` is a bearer token, or a function that returns the current one.
    `tls` has the CA and the client's certificate; the default trusts the system's CAs. An operation fails after `timeout`
    seconds, and changes to the next broker if one is silent for a third of that time.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 30.0,
    ) -> None:
        self._idle: deque[tuple[HTTPConnection, _Address, float]] = deque()
        self._addresses = [_parse(it.strip()) for it in (url.split(",") if isinstance(url, str) else url)]
        if not self._addresses:
            raise ValueError("the list of URLs is empty")
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise ValueError("a login needs either a user and a password, or a token")
        if tls is not None and not all(it.is_tls for it in self._addresses):
            raise ValueError("with settings for TLS, each URL must begin with https://")
        if not timeout > 0:
            raise ValueError(f"the timeout must be positive, not {timeout}")
        if tls is None and any(it.is_tls for it in self._addresses):
            tls = ssl.create_default_context()
        self.timeout = timeout
        self._tls, self._token = tls, token
        self._login = "" if user is None else f"Authorization: Basic {_base64(f'{user}:{password}')}\r\n"
        self._current = random.choice(self._addresses)
        self._pid = os.getpid()
        self._worker = ""

    def name_worker(self, name: str) -> None:
        """Sets the name under which the status page lists the worker that uses this client."""
        self._worker = f"Millrace-Worker: {quote(name, errors='replace')}\r\n"

    def send(
        self,
        topic: str,
        value: str | bytes,
        *,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
    ) -> Position:
        """Stores a record on all in-sync replicas. If a broker fails meanwhile, it may be stored twice."""
        return self.send_encoded(topic, [encode_record(value, key, headers)])

    def send_encoded(self, topic: str, records: list[dict[str, object]]) -> Position:
        """Stores results of `encode_record` in one request, and returns the position of the first. A refusal stores none."""
        stored = self.request("POST", f"/topics/{quote(topic, safe='')}", {"records": records}, BINARY)["offsets"][0]
        return Position(stored["partition"], stored["offset"])

    def request(self, method: str, path: str, body: object, content_type: str = "application/json") -> Any:
        """Repeats a request with a JSON body until it succeeds, is refused, or the timeout has passed."""
        deadline, pauses = time.monotonic() + self.timeout, self.pauses()
        timeout = self.timeout / 3
        while True:
            try:
                return self.request_once(method, path, body, timeout, content_type)
            except UnavailableError as error:
                pause = max(next(pauses), error.retry_after)
                timeout = min(timeout, deadline - time.monotonic() - pause)
                if timeout <= 0:
                    raise
            time.sleep(pause)

    def request_once(
        self, method: str, path: str, body: object, timeout: float, content_type: str = "application/json"
    ) -> Any:
        """Asks one broker. If that is unavailable, the next request goes to another one."""
        address, data, login = self._current, b"" if body is None else json.dumps(body).encode(), self._login
        if self._token is not None:
            # A file with a token often ends with a line break.
            token = (self._token if isinstance(self._token, str) else self._token()).strip()
            login = f"Authorization: Bearer {_printable('the token', token)}\r\n"
        if len(data) > REQUEST_BYTES_MAX:
            raise RefusedError(f"{method} {path} has {len(data):,} bytes, and the limit is {REQUEST_BYTES_MAX:,}", 413)
        start = _printable("the path", f"{method} {address.path}{path}")
        head = (
            f"{start} HTTP/1.1\r\nHost: {address.host_header}\r\nAccept-Encoding: identity\r\n{login}{self._worker}"
            f"Content-Type: {_printable('the content type', content_type)}\r\nContent-Length: {len(data)}\r\n\r\n"
        )
        connection = self._connection(address, timeout)
        try:
            # It connects if necessary. `request` would send the head and the body separately, and wake the broker twice.
            connection.send(head.encode() + data)
            with _Response(connection.sock, method=method) as response:
                response.begin()
                content = response.read(RESPONSE_BYTES_MAX)
                is_reusable = response.isclosed() and not response.will_close
        except BaseException as error:
            connection.close()
            if isinstance(error, ssl.SSLCertVerificationError):
                raise RefusedError(f"the certificate of {address.url} is not trusted: {error.verify_message}") from None
            if not isinstance(error, (OSError, HTTPException)):
                raise
            raise self._leave(address, f"no response from {address.url}: {error!r}") from None
        if is_reusable and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append((connection, address, time.monotonic()))
        else:
            connection.close()

        reply = None
        with suppress(ValueError):
            reply = json.loads(content)
        # A failed acknowledgement has a status of its own in `results`.
        if (response.status < 300 and isinstance(reply, (dict, list))) or (isinstance(reply, dict) and "results" in reply):
            return reply
        reason = reply.get("message") if isinstance(reply, dict) else None
        message = f"{address.url} answers {method} {path} with {response.status}: {reason or repr(content[:200])}"
        # A successful response without JSON was cut off.
        if response.status in RETRIABLE or response.status < 300:
            pause = response.getheader("Retry-After", "")
            raise self._leave(address, message, int(pause) if pause.isdecimal() else 0)
        raise RefusedError(message, response.status)

    def pauses(self) -> Iterator[float]:
        """The seconds between failed attempts: none until each broker was asked, and then more and more."""
        yield from [0.0] * len(self._addresses)
        pause = 0.05
        while True:
            yield pause * random.uniform(0.5, 1)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        with suppress(IndexError):
            while True:
                self._idle.pop()[0].close()

    def __del__(self) -> None:
        self.close()

    def _connection(self, address: _Address, timeout: float) -> HTTPConnection:
        if self._pid != os.getpid():
            # Parent and child would read each other's responses. Closing a copy sends nothing to the broker.
            self.close()
            self._pid = os.getpid()
        with suppress(IndexError):
            while True:
                connection, peer, since = self._idle.pop()
                if connection.sock and peer == address and time.monotonic() - since < IDLE_SECONDS_MAX:
                    connection.sock.settimeout(timeout)
                    return connection
                connection.close()
        if address.is_tls:
            return HTTPSConnection(address.host, address.port, timeout=timeout, context=self._tls)
        return HTTPConnection(address.host, address.port, timeout=timeout)

    def _leave(self, address: _Address, message: str, retry_after: float = 0) -> UnavailableError:
        # Behind a load balancer, a new connection is the way to another broker.
        self.close()
        if self._current == address:
            others = self._addresses[self._addresses.index(address) :] + self._addresses
            self._current = next((it for it in others if it != address), address)
        return UnavailableError(message, retry_after)


def encode_record(value: str | bytes, key: str | bytes | None, headers: Mapping[str, str | bytes] | None) -> dict[str, object]:
    record: dict[str, object] = {"value": _base64(value)}
    if key is not None:
        record["key"] = _base64(key)
    if headers:
        record["headers"] = [{"key": name, "value": _base64(it)} for name, it in headers.items()]
    return record


def _parse(url: str) -> _Address:
    if "@" in url:
        raise ValueError("a URL must not contain a login; pass the user and the password separately")
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.fragment:
        raise ValueError(f"{url!r} is not a URL such as http://localhost:8081")
    is_tls, path = parts.scheme == "https", quote(parts.path.rstrip("/"), safe="/%:=,+")
    host_header = _printable("the host", parts.netloc if parts.netloc.isascii() else parts.netloc.encode("idna").decode())
    return _Address(url, is_tls, parts.hostname, parts.port or (443 if is_tls else 80), path, host_header)


def _printable(name: str, text: str) -> str:
    """A line break would start another header. The error does not quote the text, which can be a secret."""
    if not (text.isascii() and text.isprintable()):
        raise ValueError(f"{name} has a character that is not printable ASCII")
    return text


def _base64(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()
