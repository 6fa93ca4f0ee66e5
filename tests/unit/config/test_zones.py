"""Zones by name, and the zone of the host for ``utc: false``."""

import importlib
import zoneinfo
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path

import pytest

from cronstable.config import zones
from cronstable.config.zones import find_local_zone, find_zone


@pytest.mark.parametrize("name", ["", "Mars/Base", "Europe", "/etc/passwd", "../x", "a\0b", "x" * 400, "Europe/Berlín"])
def test_an_unknown_zone_gives_none(name: str) -> None:
    assert find_zone(name) is None


@pytest.mark.parametrize("name", ["Asia/Tokyo", ":Asia/Tokyo"])
def test_tz_names_the_local_zone(name: str, tmp_path: Path) -> None:
    assert str(find_local_zone({"TZ": name}, str(tmp_path / "absent"))) == "Asia/Tokyo"


def test_without_tz_the_link_names_the_local_zone(tmp_path: Path) -> None:
    link = tmp_path / "localtime"
    # A target that does not exist: a system may have made one zone a link to another.
    link.symlink_to(tmp_path / "zoneinfo" / "Europe" / "Oslo")
    assert str(find_local_zone({}, str(link))) == "Europe/Oslo"


def test_a_copied_zone_file_is_read(tmp_path: Path) -> None:
    copy = tmp_path / "localtime"
    copy.write_bytes(files("tzdata").joinpath("zoneinfo", "Asia", "Tokyo").read_bytes())
    offset = datetime(2030, 1, 1, tzinfo=find_local_zone({"TZ": "nonsense"}, str(copy))).utcoffset()
    assert offset is not None
    assert offset.total_seconds() == 9 * 3600


def test_a_host_without_a_zone_is_on_utc(tmp_path: Path) -> None:
    garbage = tmp_path / "localtime"
    garbage.write_bytes(b"not a zone file")
    assert find_local_zone({}, str(tmp_path / "absent")) is UTC
    assert find_local_zone({}, str(garbage)) is UTC


def read_rules(name):
    return files("tzdata").joinpath("zoneinfo", *name.split("/")).read_bytes()


def get_hours(zone):
    return datetime(2030, 1, 1, tzinfo=zone).utcoffset().total_seconds() / 3600


@pytest.fixture(params=["search path", "package", "copy"])
def zone_file(request, tmp_path, monkeypatch):
    """Return the file of a zone with Tokyo's rules, and a function that looks the zone up."""
    monkeypatch.setattr(zones, "_known", {})
    path = tmp_path / "tzdata" / "zoneinfo" / "Somewhere"
    path.parent.mkdir(parents=True)
    path.write_bytes(read_rules("Asia/Tokyo"))
    original = zoneinfo.TZPATH
    if request.param == "search path":
        zoneinfo.reset_tzpath([str(path.parent)])
    elif request.param == "package":
        monkeypatch.setattr(zones, "_list_package_directories", lambda: (str(path.parent),))
        monkeypatch.setattr(importlib.import_module("tzdata.zoneinfo").__spec__.loader, "path", str(path))
    else:
        path = path.rename(tmp_path / "localtime")
    yield path, lambda: find_local_zone({"TZ": "Somewhere"}, str(tmp_path / "localtime"))
    zoneinfo.reset_tzpath(original)
    zoneinfo.ZoneInfo.clear_cache(only_keys=["Somewhere"])


def test_a_zone_is_the_same_object_until_its_rules_change(zone_file):
    path, find = zone_file
    old = find()
    path.write_bytes(read_rules("Asia/Tokyo"))
    assert find() is old
    path.write_bytes(read_rules("Asia/Dubai"))
    assert (get_hours(old), get_hours(find())) == (9, 4)


def test_a_zone_keeps_its_rules_while_its_file_is_half_written_or_missing(zone_file):
    path, find = zone_file
    old, new = find(), read_rules("Asia/Dubai")
    for length in range(len(new)):
        path.write_bytes(new[:length])
        assert find() is old
    path.unlink()
    assert find() is old


def test_plugins_get_the_same_object_from_zoneinfo():
    assert find_zone("Asia/Tokyo") is zoneinfo.ZoneInfo("Asia/Tokyo")
