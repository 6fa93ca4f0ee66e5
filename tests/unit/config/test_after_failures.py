"""``alert.afterFailures`` is refused where it would hide a failure."""

import pytest

from cronstable.config import format_findings, load
from tests.daemons import get_plugins

TEXT = """\
state: {path: /var/lib/state}
defaults:
  alert: {afterFailures: 3, report: {shell: {command: page}}}
jobs:
  - {name: a, command: work, schedule: '0 2 * * *', KEYS}
"""


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ("onMissed: run-once", None),
        ("onMissed: run-all", "`onMissed: run-all` needs each one"),
        ("onMissed: run-all, alert: {afterFailures: 1}", None),
        ("onMissed: run-all, alert: {enabled: false}", None),
        ("onlyIfLastSucceeded: true", "is never reached"),
        ("alert: {afterFailures: 0}", "afterFailures"),
        ("alert: {afterFailures: many}", "afterFailures"),
    ],
)
def test_where_the_key_is_refused(tmp_path, keys, error):
    (tmp_path / "c.yaml").write_text(TEXT.replace("KEYS", keys))
    result = load(str(tmp_path), plugins=get_plugins(), environ={"TZ": "UTC"}, hostname="h", now=0)
    assert (result.config is None) == (error is not None)
    assert (error or "") in format_findings(result.findings)
