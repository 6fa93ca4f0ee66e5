"""The files that keep an update of the system from ending runs. tests/hosts/test_reboot.py boots the drop-in."""

import re
import shutil
import subprocess

import pytest
import yaml

from tests.packaging.pages import REPO, read_blocks

EXEMPTION = "packaging/needrestart/cronstable.conf"
INSTALLED = "/etc/needrestart/conf.d/cronstable.conf"
BLOCKS = [
    pytest.param(block, id=page.name)
    for page in [REPO / "README.md", *sorted(REPO.glob("docs/**/*.md"))]
    for blocks in read_blocks(page).values()
    for block in blocks
    if "packaging/systemd" in block
]
# needrestart evaluates each file after its own settings, and takes the value of a pattern that matches the unit.
DECIDE = r"""
my %nrconf = (override_rc => {qr(^dbus) => 0});
eval do { local $/; <STDIN> };
die $@ if $@;
for my $unit (@ARGV) {
    print "$unit\n" if grep { $unit =~ /$_/ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}};
}
"""


@pytest.mark.skipif(not shutil.which("perl"), reason="Perl is not installed: apt-get install perl")
def test_the_exemption_adds_only_the_packaged_units_to_needrestarts_own():
    exempt = ["dbus.service", *(path.name for path in REPO.glob("packaging/systemd/*.service"))]
    command = ["perl", "-Mstrict", "-e", DECIDE, *exempt, "cron.service", "cronstable-exporter.service"]
    assert subprocess.check_output(command, input=(REPO / EXEMPTION).read_text(), text=True).split() == exempt


@pytest.mark.parametrize("block", BLOCKS)
def test_a_page_that_installs_the_unit_installs_the_exemption_even_without_needrestart(block):
    assert f"sudo install -D -m 644 {EXEMPTION} {INSTALLED}\n" in block


def test_the_role_installs_the_exemption_before_apt_runs():
    first, *_ = yaml.safe_load((REPO / "packaging/ansible/roles/cronstable/tasks/install.yml").read_text())
    assert first["ansible.builtin.copy"]["src"].endswith(f"/{EXEMPTION}")
    # Only with the final slash does Ansible create the folder.
    assert first["ansible.builtin.copy"]["dest"] == INSTALLED.removesuffix("cronstable.conf")


@pytest.mark.parametrize(("folder", "modes"), [("systemd", ["mixed"]), ("from-cron", ["process"])])
def test_the_folder_that_an_upgrade_copies_keeps_its_kill_mode(folder, modes):
    """The import of 2.9 wrote ``atEachStart``, which starts a second copy of a program that outlasts a restart."""
    texts = [path.read_text() for path in (REPO / "packaging" / folder).rglob("*") if path.is_file()]
    assert re.findall(r"(?m)^KillMode=(.*)", "\n".join(texts)) == modes
