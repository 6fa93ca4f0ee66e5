"""The names of imported crontab lines."""

import pytest

from cronstable.config.crontabs.reader import CrontabReader
from cronstable_daemon.cli.crontab_import.names import choose_names


def name(file, *commands):
    reader = CrontabReader(lambda *_: None, system=False, for_import=True)
    return choose_names(list(reader.parse("".join(f"0 4 * * * {command}\n" for command in commands))), file)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("if [ -x /opt/scan ] && [ $(date +\\%d) -le 7 ]; then /opt/scan --all; fi", "scan"),
        ("test -e /run/systemd/system || MODE=1 /sbin/shop_scan -A", "shop_scan"),
        ("[ -x /opt/scan ] && if [ ! -d /run/x ]; then nice -n 10 /opt/scan; fi", "scan"),
        ("command -v scan >/dev/null 2>&1 && scan 1 1", "scan"),
        ("/usr/bin/test -x /opt/scan && perl -e 'srand; sleep int(rand(60))' && scan -q", "scan"),
        ('[ -d /srv ] || exit 0; cd /srv && { "/opt/scan"; }', "scan"),
        ("test -e /srv/mounted", "shop"),
        ("/opt/test --all", "test"),
        ("cd /srv && ./scan", "scan"),
        ("bash -l -c 'test -x a && a'", "a"),
        (". /etc/environment; export A=$(cat a b); sleep $((RANDOM \\% 60)); scan", "scan"),
        ('echo "begun; $(date)" >>log 2>&1 && $HOME/backup.sh | logger', "backup.sh"),
        ("flock -w 5 /run/a timeout -k 1 2h sudo -u shop ionice -c 3 scan", "scan"),
        ("flock -n /run/a -c 'cd /srv; scan'", "scan"),
        ("su -s /bin/sh -c 'scan all' shop", "scan"),
        ("php8.2 -d memory_limit=1G -f /srv/remind.php", "remind.php"),
        ("venv/bin/python -u -m shop.remind", "shop.remind"),
        ("python3 -c 'print(1)'", "python3"),
        ("java -Xmx1g -jar /srv/bill.jar", "bill.jar"),
        ("docker compose -f a.yml exec -T -u www app php artisan schedule:run", "artisan-schedule-run"),
        ("bundle exec rake orders:close", "rake-orders-close"),
        ("cd / && run-parts --report /etc/cron.daily", "run-parts-cron.daily"),
        ("curl -m 10 https://me:word@example.org/close-day/a8Fk2Lq9?key=word", "curl-close-day"),
        ("curl https://example.org/a/start; scan", "scan"),
        ("bash -euo pipefail -c 'rails runner -e production '\\''Order.close'\\'''", "rails-Order.close"),
        ("python -c 'import time; time.sleep(9)' && scan", "scan"),
        ("sshpass -p word scp a host:", "scp"),
        ("sleep 30 && screen -dmS bot python3 bot.py", "bot.py"),
        ("screen -S game -X stuff save", "screen"),
        ("tmux new -d -s bot 'cd /srv; ./bot.py'", "bot.py"),
        ("echo hello", "echo"),
        ("cat%text; scan", "cat"),
    ],
)
def test_a_job_is_named_after_its_work(command, expected):
    assert name("/etc/cron.d/shop", command) == [expected]


@pytest.mark.parametrize(
    "expected",
    [
        {"restic -r /mnt backup /srv": "restic-backup", "restic -r /mnt forget": "restic-forget"},
        {"docker exec blog dump": "dump-blog", "docker exec shop dump": "dump-shop"},
        {"scan": "scan", "scan --full": "scan-full"},
        {"shop sync eu": "shop-sync-eu", "shop sync us": "shop-sync-us", "shop bill": "shop-bill"},
        {"cd /srv/blog && ./scan": "scan-blog", "cd /srv/shop && ./scan": "scan-shop"},
        {"php /srv/blog/cron.php": "cron.php-blog", "php /srv/shop/cron.php": "cron.php-shop"},
    ],
)
def test_a_repeated_program_gets_the_word_that_differs(expected):
    assert name("-", *expected) == list(expected.values())


@pytest.mark.parametrize(
    "line",
    [
        r"test -x /usr/bin/certbot -a \! -d /run/systemd/system && perl -e 'sleep int(rand(43200))' && {}",
        "python3 -c 'import random, time; time.sleep(random.random() * 3600)' && {}",
        "if [ -d /srv/shop ]; then {}; fi",
        "sleep 30; mountpoint -q /mnt || exit 0; {}",
    ],
)
def test_guards_and_delays_give_no_words(line):
    assert name("-", line.format("certbot renew"), "certbot renew --force") == ["certbot", "certbot-force"]


@pytest.mark.parametrize("option", ["-p", "-p ", "--password ", "--token="])
def test_a_name_has_no_password_and_does_not_follow_the_order(option):
    commands = [f"dump {option}swordfish", f"dump {option}catfish"]
    names = name("-", *commands)
    assert "fish" not in str(names)
    assert name("-", *reversed(commands)) == names[::-1]


@pytest.mark.parametrize("file", ["<stdin>", "/dev/fd/63", "/etc/crontab"])
def test_equal_commands_are_numbered(file):
    assert name(file, "scan", "scan", "test -e a") == ["scan", "scan-2", "job"]
