"""The names of imported crontab lines."""

import pytest

from cronstable.cli.imported_names import choose_names
from cronstable.config.crontabs.reader import CrontabReader


def name(file, *commands):
    reader = CrontabReader(lambda *_: None, system=False, strict=True)
    return choose_names(list(reader.parse("".join(f"0 4 * * * {command}\n" for command in commands))), file)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("if [ -x /opt/scan ] && [ $(date +\\%d) -le 7 ]; then /opt/scan --all; fi", "shop-scan"),
        ("test -e /run/systemd/system || MODE=1 /sbin/shop_scan -A", "shop_scan"),
        ("[ -x /opt/scan ] && if [ ! -d /run/x ]; then nice -n 10 /opt/scan; fi", "shop-scan"),
        ("command -v scan >/dev/null 2>&1 && scan 1 1", "shop-scan"),
        ("/usr/bin/test -x /opt/scan && perl -e 'srand; sleep int(rand(60))' && scan -q", "shop-scan"),
        ('[ -d /srv ] || exit 0; cd /srv && { "/opt/scan"; }', "shop-scan"),
        ("test -e /srv/mounted", "shop"),
        ("/opt/test --all", "test"),
        ("cd /srv && ./scan", "cd"),
        ("bash -l -c 'test -x a && a'", "bash"),
    ],
)
def test_only_a_guard_gives_way_to_the_file_and_the_program(command, expected):
    assert name("/etc/cron.d/shop", command) == [expected]


@pytest.mark.parametrize("file", ["<stdin>", "/dev/fd/63", "/etc/crontab"])
def test_a_line_without_a_guard_keeps_its_name_and_number(file):
    assert name(file, "test -x scan && scan", "scan", "/opt/test") == ["scan-2", "scan", "test-2"]
