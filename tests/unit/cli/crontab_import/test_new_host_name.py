"""The import and the switch know a server's files after it has been renamed."""

from tests.unit.cli.crontab_import.machines import DEBIAN, as_root

SHOP = "etc/cron.d/shop"
LINE = "0 3 * * * root pay\n"


@as_root
def test_a_second_import_and_the_switch_go_on_under_the_former_name(server):
    server.import_into(DEBIAN | {SHOP: LINE})
    server.host = "renamed"
    jobs = server.import_into({"etc/cron.d/mail": "0 4 * * * root send\n"}).jobs
    assert {name: job.options.on_nodes for name, job in jobs.items()} == {
        "web1.cron.d-shop.pay": ("web1",),
        "web1.cron.d-mail.send": ("web1",),
    }
    assert server.leave_cron().code == 0
    assert server.read(SHOP).endswith(f"\n#moved-to-cronstable {LINE}")
