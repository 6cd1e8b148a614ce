"""Calls every route of a real gateway and validates the responses against the OpenAPI document that it serves. An
undocumented field, header or status fails the test, and so does a documented response that no request has produced."""

import contextlib
import hashlib
import http.client
import json
import re
import unittest
import urllib.parse

import jsonschema

from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier

EVENT_STREAM = {"Accept": "text/event-stream"}


def forbid_extra_fields(node):
    """Returns a copy of `node` in which no object schema allows undocumented fields."""
    if isinstance(node, list):
        return [forbid_extra_fields(item) for item in node]
    if not isinstance(node, dict):
        return node
    copy = {key: forbid_extra_fields(value) for key, value in node.items()}
    return {**copy, "additionalProperties": False} if "properties" in node else copy


def stream_items(media_type, text):
    """Returns the JSON documents in the body of a stream."""
    pattern = r"^data: (.*)$" if media_type == "text/event-stream" else r"^(.+)$"
    return [json.loads(line) for line in re.findall(pattern, text, re.M)]


class CheckedClient:
    """Sends requests and validates each response against the gateway's OpenAPI document."""

    def __init__(self, url):
        self.address = urllib.parse.urlsplit(url).netloc
        self.document = json.loads(self.send("GET", "/openapi.json", None, {}, None)[1])
        self.components = forbid_extra_fields(self.document["components"])
        self.checked = set()  # (operationId, status, media type)

    def send(self, method, target, body, headers, stop_after):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)) as connection:
            connection.request(method, target, body, headers)
            with connection.getresponse() as response:
                if stop_after is None:
                    return response, response.read()
                data = b""
                while not (stop_after in data and data.endswith(b"\n\n")) and (line := response.readline()):
                    data += line
                return response, data

    def operations(self):
        for path, item in self.document["paths"].items():
            for method, operation in item.items():
                yield method.upper(), path, operation

    def validate(self, value, schema):
        jsonschema.Draft202012Validator({**schema, "components": self.components}).validate(value)

    def call(self, method, target, body=None, headers=None, status=200, stop_after=None):
        """Returns the response and its body, which is parsed if it is JSON or a stream of JSON documents."""
        response, data = self.send(method, target, body, headers or {}, stop_after)
        assert response.status == status, (method, target, response.status, data[:500])
        path, _, query = target.partition("?")
        [operation] = [operation for known_method, template, operation in self.operations()
                       if known_method == method and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template), path)]
        assert set(urllib.parse.parse_qs(query, True)) <= {parameter["name"] for parameter in operation["parameters"]}
        assert set(headers or {}) - {"Accept", "Content-Length", "Host"} <= {
            parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "header"}, headers
        assert (body is not None) <= ("requestBody" in operation), target
        described = operation["responses"][str(status)]
        if "$ref" in described:
            described = self.components["responses"][described["$ref"].rpartition("/")[2]]
        for name in response.headers:
            assert not name.startswith(("Raftd-", "Retry-")) or name in described["headers"], (target, name)
        media_type = response.headers.get_content_type() if status != 204 else None
        self.checked.add((operation["operationId"], str(status), media_type))
        media = described["content"][media_type] if media_type else {}
        if media_type == "application/json":
            data = json.loads(data)
            self.validate(data, media["schema"])
        elif "x-item-schema" in media:
            data = stream_items(media_type, data.decode())
            assert data, f"{target} returned nothing to validate"
            for item in data:
                self.validate(item, media["x-item-schema"])
        return response, data


class OpenApi(unittest.TestCase):
    @fast_tier
    def test_responses_match_the_document(self):
        with Cluster(3) as cluster:
            client = CheckedClient(cluster.url())
            self.check_document(client)
            self.call_record_routes(client)
            self.call_producer_routes(client)
            self.call_cursor_routes(client)
            self.call_checkpoint_routes(client, cluster)
            self.call_topic_routes(client)
            self.call_retention_routes(client)
            self.call_compaction_routes(client)
            self.call_gap_routes(client, cluster)
            self.call_status_routes(client)
            cluster.kill("n2", "n3")
            until(lambda: client.call("GET", "/v1/status")[1]["state"] == "unavailable", "the loss of the quorum")
            self.assertTrue(client.call("GET", "/v1/why")[1]["findings"])
            client.call("GET", "/readyz", status=503)
        documented = {(operation["operationId"], status, media_type) for _, _, operation in client.operations()
                      for status, response in operation["responses"].items() if status < "300"
                      for media_type in response["content"] or [None]}
        self.assertEqual(documented - client.checked, set())

    def check_document(self, client):
        self.assertEqual(client.document["openapi"], "3.1.0")
        for schema in client.document["components"]["schemas"].values():
            jsonschema.Draft202012Validator.check_schema(schema)
        for section, name in re.findall(r'"#/components/(\w+)/(\w+)"', json.dumps(client.document)):
            self.assertIn(name, client.components[section])
        for _, _, operation in client.operations():
            for response in operation["responses"].values():
                for media_type, media in response.get("content", {}).items():
                    for example in media.get("examples", {}).values():
                        client.validate(example["value"], media["schema"])
                    for item in stream_items(media_type, media["example"]) if "x-item-schema" in media else []:
                        client.validate(item, media["x-item-schema"])
        readiness = {"$ref": "#/components/schemas/ReadinessDocument"}
        valid = {"schema": 1, "ready": True, "state": "healthy"}
        client.validate(valid, readiness)
        for invalid in ({**valid, "extra": 1}, {**valid, "ready": None}, {"schema": 1, "ready": True}):
            self.assertRaises(jsonschema.ValidationError, client.validate, invalid, readiness)

    def call_record_routes(self, client):
        client.call("POST", "/v1/records", b"hello")
        client.call("POST", "/v1/records", b"\xff\x00\xfe")
        client.call("POST", "/v1/records?format=lines", b"")
        client.call("POST", "/v1/records?expect_lsn=1", b"late", status=412)
        results = client.call("POST", "/v1/appends", b"0 format=lines\n4 expect_lsn=1\nlate")[1]["results"]
        self.assertEqual([result["status"] for result in results], [200, 412])
        records = client.call("GET", "/v1/records?from=first&bytes=4")[1]
        self.assertEqual((records[0]["size"], records[1]["data_base64"]), (5, "/wD+"))
        client.call("GET", "/v1/records?format=lines")
        client.call("GET", "/v1/records?format=packed")
        stream = "/v1/records?from=1&count=2"
        client.call("GET", stream, headers=EVENT_STREAM)
        last_id = re.findall(rb"^id: (.*)$", client.send("GET", stream, None, EVENT_STREAM, None)[1], re.M)[-1]
        client.call("GET", stream, headers={**EVENT_STREAM, "Last-Event-ID": last_id}, status=204)
        client.call("GET", "/v1/records?count=0", status=400)
        for query in "", "?format=jsonl", "?format=lines", "?format=packed":
            client.call("GET", "/v1/records/1" + query)
        client.call("GET", "/v1/records/99", status=416)
        client.call("GET", "/v1/records/1", headers={"Host": "example.org"}, status=421)

    def call_producer_routes(self, client):
        client.call("POST", "/v1/producers")
        client.call("POST", "/v1/producers?name=job&precondition=new", status=412)
        producer = client.call("POST", "/v1/producers?name=job")[1]
        identity = f"key={producer['key']}&epoch={producer['epoch']}"
        append = f"/v1/records?producer={producer['id']}&{identity}&sequence="
        client.call("POST", append + "1", b"once")
        self.assertTrue(client.call("POST", append + "1", b"once")[1]["repeated"])
        client.call("POST", append + "9", b"gap", status=409)
        for query in ("", "?batches=5", "?sequence=1", "?sequence=2"):
            client.call("GET", "/v1/producers/job" + query)
        client.call("GET", "/v1/producers/nobody", status=404)
        client.call("DELETE", f"/v1/producers/{producer['id']}?{identity}", status=204)

    def call_cursor_routes(self, client):
        client.call("PUT", "/v1/cursors/reader?lsn=1&hold_max=1GiB", status=204)
        client.call("PUT", "/v1/cursors/reader?lsn=2&expect_lsn=3", status=412)
        client.call("PUT", "/v1/cursors/reader?lsn=99", status=416)
        self.assertEqual(len(client.call("GET", "/v1/cursors")[1]["cursors"]), 1)
        client.call("GET", "/v1/cursors/reader")
        client.call("DELETE", "/v1/cursors/reader", status=204)
        client.call("GET", "/v1/cursors/reader", status=404)
        client.call("PUT", "/v1/cursors/kafka%2Fbilling?lsn=1", status=204)
        self.assertEqual([group["name"] for group in client.call("GET", "/v1/groups")[1]["groups"]], ["billing"])
        client.call("DELETE", "/v1/cursors/kafka%2Fbilling", status=204)

    def call_checkpoint_routes(self, client, cluster):
        client.call("GET", "/v1/checkpoints/latest?name=app", status=404)
        state = bytes(range(251)) * 3000  # three parts
        stored = client.call("PUT", "/v1/checkpoints/2?name=app", state)[1]
        self.assertEqual(stored["sha256"], hashlib.sha256(state).hexdigest())
        response, data = client.call("GET", "/v1/checkpoints/latest?name=app")
        self.assertEqual((response.headers["Raftd-Upto"], response.headers["Raftd-Sha256"]), ("2", stored["sha256"]))
        self.assertTrue(data == state)
        self.assertEqual(len(client.call("GET", "/v1/checkpoints")[1]["checkpoints"]), 1)
        self.assertIn(stored["sha256"], cluster.run("checkpoint", "list", "-o", "json").stdout)
        client.call("PUT", "/v1/checkpoints/2?name=app", b"other", status=409)
        client.call("PUT", "/v1/checkpoints/99?name=app", b"early", status=416)
        client.call("PUT", "/v1/checkpoints/3?name=app", headers={"Content-Length": str((16 << 20) + 1)}, status=413)
        for status in (204, 404):
            client.call("DELETE", "/v1/checkpoints/2?name=app", status=status)

    def call_topic_routes(self, client):
        topic = client.call("PUT", "/v1/topics/shop%2Forders", status=201)[1]
        self.assertEqual(client.call("PUT", "/v1/topics/shop%2Forders")[1], {**topic, "created": False})
        records, cursor = "/v1/records?topic=shop/orders", "/v1/cursors/reader?topic=shop/orders"
        self.assertEqual(client.call("POST", records + "&format=lines", b"a\nb\n")[1]["last_position"], 2)
        client.call("POST", records + "&format=lines", b"")
        client.call("POST", records + "&expect_position=1", b"late", status=412)
        producer = client.call("POST", "/v1/producers")[1]
        client.call("POST", f"{records}&producer={producer['id']}&key={producer['key']}&epoch=1&sequence=1", b"c")
        self.assertEqual(client.call("GET", f"/v1/producers/{producer['id']}?sequence=1")[1]["first_position"], 3)
        client.call("GET", records)
        client.call("GET", "/v1/records/1?topic=shop/orders")
        client.call("GET", records + "&from=9", status=416)
        client.call("GET", "/v1/topics/shop%2Forders")
        self.assertEqual(client.call("GET", "/v1/topics?prefix=shop&after=&limit=5")[1]["total"], 1)
        condition = b'{"topic":"shop/orders","expect_position":4}\n{"data":"d"}'
        self.assertEqual(len(client.call("POST", "/v1/records?format=jsonl&atomic", condition)[1]["topics"]), 1)
        client.call("POST", records, b"e")
        client.call("PUT", cursor + "&position=2&expect_position=0", status=204)
        self.assertEqual(client.call("GET", cursor)[1]["position"], 2)
        client.call("DELETE", "/v1/topics/shop%2Forders", status=204)
        self.assertIsNone(client.call("GET", "/v1/records?last=1&allow_gaps=false")[1][0]["topic"])
        for method, target in (("GET", records), ("GET", "/v1/records/1?topic=shop/orders"), ("GET", cursor),
                               ("GET", "/v1/cursors?topic=shop/orders"), ("PUT", cursor + "&position=1"),
                               ("DELETE", cursor), ("DELETE", "/v1/topics/shop%2Forders?")):
            client.call(method, target, status=404)
            client.call(method, f"{target}&topic_id={topic['id']}", status=409)
        client.call("GET", "/v1/topics/shop%2Forders", status=404)

    def call_retention_routes(self, client):
        client.call("PUT", "/v1/retention?bytes=1GiB&age=1d&records=1000")
        client.call("PUT", "/v1/retention/rules?pattern=audit/*&age=forever&bytes=1GiB")
        client.call("POST", "/v1/records?topic=audit/a&format=lines", b"a\nb\n")
        self.assertEqual(client.call("POST", "/v1/trim?before=2")[1]["rules"][0]["topics"], 1)
        client.call("POST", "/v1/trim?before=2&topic=audit/a")
        client.call("POST", "/v1/trim?before=9&topic=audit/a", status=416)
        client.call("POST", "/v1/erase", status=204)
        ticket = client.call("POST", "/v1/erase?ticket=new&superseded=false")[1]["ticket"]
        self.assertEqual(client.call("POST", f"/v1/erase?ticket={ticket}")[1]["ticket"], ticket)
        client.call("POST", f"/v1/erase?ticket={ticket}&superseded=true", status=400)
        client.call("POST", f"/v1/erase?ticket={ticket}x", status=400)
        self.assertEqual(client.call("POST", f"/v1/erase?ticket=0{ticket}", status=409)[1]["error"]["code"],
                         "wrong_cluster")
        self.assertEqual(client.call("GET", "/v1/topics/audit%2Fa?first")[1]["first_position"], 2)
        client.call("GET", "/v1/records?topic=audit/*&from=first")
        client.call("PUT", "/v1/cursors/audit?topic=audit/*&lsn=first", status=204)
        loss = client.call("GET", "/v1/cursors/audit")[1]["accepted_loss"]
        client.call("GET", f"/v1/records?topic=audit/*&accepted_loss={loss}")
        client.call("GET", "/v1/records?topic=audit/*", status=410)
        client.call("GET", "/v1/retention/rules")
        client.call("POST", "/v1/retention/resume")
        self.assertEqual(client.call("DELETE", "/v1/retention/rules?pattern=audit/*")[1]["rules"], [])

    def call_gap_routes(self, client, cluster):
        lsn = client.call("POST", "/v1/records?topic=gone", b"x")[1]["last_lsn"]
        cluster.run("topic", "delete", "gone", "--erase", "--yes", "--timeout", "30s")
        self.assertEqual(client.call("GET", f"/v1/records?from={lsn}")[1][0]["gap"]["last_lsn"], lsn)
        client.call("GET", f"/v1/records?from={lsn}&allow_gaps=false", status=410)
        client.call("PUT", f"/v1/cursors/holder?lsn={lsn}&hold", status=410)

    def call_compaction_routes(self, client):
        client.call("PUT", "/v1/retention/rules?pattern=table&compact&tombstone_age=1h")
        client.call("POST", "/v1/records?topic=table&record_key=%FF&header=a=b&header=c&tombstone", b"")
        client.call("POST", "/v1/records?topic=table&format=jsonl", b'{"key":"k","data":"v"}')
        self.assertEqual(client.call("GET", "/v1/records?topic=table")[0].headers["Raftd-Last-Position"], "2")
        client.call("GET", "/v1/records/1?topic=table")
        client.call("GET", "/v1/records/1?topic=table&format=jsonl")
        client.call("POST", "/v1/records?topic=once", b"once", {"Idempotency-Key": "order-1"})
        self.assertEqual(client.call("GET", "/v1/topics/table")[1]["policy"]["tombstone_age_ms"], 3_600_000)

    def call_status_routes(self, client):
        for path in ("/v1/retention", "/v1/status", "/v1/why", "/", "/openapi.json", "/metrics", "/healthz", "/readyz"):
            client.call("GET", path)
        self.assertTrue(client.call("GET", "/v1/events")[1]["events"])
        until(lambda: client.call("GET", "/v1/history")[1]["samples"], "a sample in the history")
        self.assertEqual(len(client.call("GET", "/v1/watch", stop_after=b"event: events")[1]), 3)


if __name__ == "__main__":
    main()
