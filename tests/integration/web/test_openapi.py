"""A running daemon conforms to its OpenAPI document, for valid and invalid requests."""

import json
import re
from pathlib import Path

import httpx
import jsonschema
import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis.checks import not_a_server_error
from schemathesis.core.result import Ok
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    negative_data_rejection,
    positive_data_acceptance,
    response_schema_conformance,
    status_code_conformance,
)

from tests.answer_schemas import close
from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

ENDLESS = ("/jobs/{name}/logs", "/events")
"""Streaming endpoints, whose responses never end on their own."""
EXAMPLES = 5
CHECKS = (
    not_a_server_error,
    status_code_conformance,
    content_type_conformance,
    response_schema_conformance,
    negative_data_rejection,
)


@pytest.fixture(scope="module")
def site(tmp_path_factory, free_ports):
    """A daemon with one finished run. It has a client as ``http``, and its closed ``document``."""
    directory = tmp_path_factory.mktemp("openapi")
    with Daemon(directory, *free_ports(1)) as site, site.connect() as site.http:
        site.start(
            f"cluster: {{backend: filesystem, nodeName: node-a, filesystem: {{path: {directory}/shared, ttl: 5}}}}\n"
            f"state: {{path: {directory}/state}}\n"
            "jobs:\n"
            "  - {name: a, command: 'echo hello', schedule: '* * * * * * *', captureStdout: true,\n"
            "     monitorResources: true, clusterPolicy: PreferLeader, sla: {lateAfterSeconds: 5}}\n"
            "  - {name: b, command: 'sleep 60', schedule: 'H 3 * * *'}\n"
        )
        # A new leader delays scheduled runs, but not manual ones.
        assert site.http.post("/jobs/a/start").status_code == 200
        site.wait_until(lambda: site.http.get("/jobs/a/runs").json()["runs"], "a run")
        site.document = site.http.get("/openapi.json").json()
        site.document["components"]["schemas"] = close(site.document["components"]["schemas"])
        yield site


ASKED = {
    "/jobs/{name}/output": "?run=0",
    "/jobs/{name}/logs/search": "?text=a&run=0",
    "/schedule/preview": "?expression=*/5+*+*+*+*",
    "/schedule/why": "?job=a&at=2027-01-15T08:00:00Z",
}


def resolver(document, answer):
    return jsonschema.Draft202012Validator({**answer, "components": document["components"]})


def test_every_response_matches_its_schema_exactly(site):
    seen = []
    for path, operations in site.document["paths"].items():
        answers = operations.get("get", {}).get("responses", {}).get("200", {}).get("content", {})
        if "application/json" not in answers or path in ENDLESS:
            continue
        for name in ("a", "b"):
            target = path.replace("{name}", name) + ASKED.get(path, "")
            answer = site.http.get(target, headers={"Accept": "application/json"})
            assert answer.status_code == 200, (target, answer.text)
            resolver(site.document, answers["application/json"]["schema"]).validate(answer.json())
        seen.append(path)
    assert len(seen) > 20


def test_openapi_lists_exactly_the_documented_endpoints(site):
    page = (Path(__file__).parents[3] / "docs/reference/http-api.md").read_text("utf-8")
    documented = {
        (method.lower(), path) for method, path in re.findall(r"^\| (GET|POST) `([^`]+)`", page, re.MULTILINE)
    }
    described = {(method, path) for path, found in site.document["paths"].items() for method in found}
    assert described == documented - {("get", "/")}


def closed_values(schema):
    """Return valid values for a parameter, including its bounds, and some invalid values."""
    match schema:
        case {"type": "integer", "minimum": low, "maximum": high}:
            return [low, high], [low - 1, high + 1, "x"]
        case {"enum": list(values)}:
            return values, ["x", ""]
        case {"type": "boolean"}:
            return ["true", "false"], ["x", ""]
    return [], []


def is_closed(operation):
    """Return True if the schema fully defines the valid values. For free text such as a time zone it does not."""
    queries = [one["schema"] for one in operation.get("parameters", ()) if one["in"] == "query"]
    return "requestBody" not in operation and all(any(closed_values(schema)) for schema in queries)


def test_parameters_accept_exactly_their_described_values(site):
    seen = []
    for path, operations in site.document["paths"].items():
        for parameter in operations.get("get", {}).get("parameters", ()):
            taken, refused = closed_values(parameter["schema"])
            for values, status in ((taken, 200), (refused, 400)):
                for value in values:
                    given = httpx.QueryParams({parameter["name"]: value})
                    target = path.replace("{name}", "b") + ASKED.get(path, "?") + f"&{given}"
                    answer = site.http.get(target)
                    assert answer.status_code == status, (target, answer.text)
                    seen.append((path, parameter["name"]))
    assert len(set(seen)) >= 10


def test_the_document_is_valid_openapi(site):
    identities = [found["operationId"] for one in site.document["paths"].values() for found in one.values()]
    assert len(set(identities)) == len(identities)
    text = json.dumps(site.document)
    named = set(re.findall(r'"#/components/schemas/(\w+)"', text))
    assert named <= set(site.document["components"]["schemas"])
    for shape in site.document["components"]["schemas"].values():
        jsonschema.Draft202012Validator.check_schema(shape)


def test_generated_requests_get_only_described_responses(site):
    # A new leader answers a rerun with 503 until it knows what has run.
    site.wait_until(lambda: site.http.get("/jobs/a/runs").json()["runs"][1:], "a scheduled run")
    site.wait_until(lambda: site.http.post("/jobs/a/rerun", json={}).status_code != 503, "the leader's first reads")
    schema = schemathesis.openapi.from_dict(site.document)
    tried: list[str] = []
    limits = settings(
        max_examples=EXAMPLES,
        deadline=None,
        derandomize=True,
        database=None,
        phases=(Phase.explicit, Phase.generate),
        suppress_health_check=list(HealthCheck),
    )
    for found in schema.get_all_operations():
        assert isinstance(found, Ok)
        operation = found.ok()
        if operation.path in ENDLESS:
            continue

        @limits
        @given(case=operation.as_strategy())
        def play(case):
            tried.append(case.operation.path)
            closed = is_closed(site.document["paths"][case.operation.path][case.operation.method.lower()])
            checks = [*CHECKS, positive_data_acceptance] if closed else list(CHECKS)
            answer = case.call(base_url=site.url, timeout=DEADLINE)
            case.validate_response(answer, checks=checks)
            if "name" in case.path_parameters:
                case.path_parameters["name"] = "a"
                case.validate_response(case.call(base_url=site.url, timeout=DEADLINE), checks=checks)

        play()
    assert len(set(tried)) == len(site.document["paths"]) - len(ENDLESS)
