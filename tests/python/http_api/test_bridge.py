"""Requests that Strimzi's Bridge accepts."""

from pathlib import Path

import pytest

from .support import BINARY, JSON, records, started

# A key, and what the Bridge's `ObjectMapper` makes of it, from Jackson 2.21.
KEYS = {
    r'"Z\u00fcrich"': '"Zürich"',
    '"Zürich"': '"Zürich"',
    r'"a\/b\u000a\u001f😀"': r'"a/b\n\u001F\uD83D\uDE00"',
    r'{"z":1,"\u0061":[true,null],"z":2}': '{"z":2,"a":[true,null]}',
    "[1.50,1e2,1e7,0.00012,-0,-0.0,1e999]": '[1.5,100.0,1.0E7,1.2E-4,0,-0.0,"Infinity"]',
    "123456789012345678901234567890": "123456789012345678901234567890",
}


def with_key(key: str) -> bytes:
    return f'{{"records": [{{"key": {key}, "value": 1}}]}}'.encode()


@pytest.mark.parametrize("normalizes", [False, True])
def test_keys_base64_and_empty_lists(tmp_path: Path, normalizes: bool) -> None:
    options = ["--override", "http.api.json.keys.normalize=true"] if normalizes else []
    with started(tmp_path, *options, brokers=1) as cluster:
        places = [cluster.ok("/topics/keys", with_key(key), JSON)["offsets"][0] for key in KEYS]
        stored = {(record["partition"], record["offset"]): record["key"] for record in cluster.read("keys")}
        assert [stored[place["partition"], place["offset"]] for place in places] == list(KEYS.values() if normalizes else KEYS)
        if normalizes:
            assert places[0]["partition"] == places[1]["partition"]
            for key in [r'"\ud83d"', "[" * 100 + "]" * 100]:
                status, reply = cluster.call("/topics/keys", with_key(key), JSON)
                assert (status, reply["message"].startswith("records[0].key")) == (422, True)
        cluster.ok("/topics/bytes", records("YQ", "YQ==", "YWI"), BINARY)
        assert sorted(record["value"] for record in cluster.read("bytes")) == ["a", "a", "ab"]
        assert cluster.ok("/topics/bytes", records()) == {"offsets": []}
