"""Reads ``SuccessExitStatus``. systemd.exec(5) has the names of the exit codes."""

from typing import Final

from cronstable_systemd.units import Unit

_LSB: Final = "SUCCESS FAILURE INVALIDARGUMENT NOTIMPLEMENTED NOPERMISSION NOTINSTALLED NOTCONFIGURED NOTRUNNING"
_BSD: Final = (
    "USAGE DATAERR NOINPUT NOUSER NOHOST UNAVAILABLE SOFTWARE OSERR OSFILE CANTCREAT IOERR TEMPFAIL PROTOCOL NOPERM "
    "CONFIG"
)
_CODES: Final = {
    **{str(code): code for code in range(256)},
    **{name: code for code, name in enumerate(_LSB.split())},
    **{name: code for code, name in enumerate(_BSD.split(), 64)},
}


def read_success_codes(service: Unit) -> list[int]:
    """Return the exit codes beside 0 that count as a success. A signal gets a remark."""
    codes: set[int] = set()
    for setting in service.list_values("Service", "SuccessExitStatus"):
        words = setting.value.split()
        codes.update(_CODES[word] for word in words if word in _CODES)
        if lost := " ".join(word for word in words if word not in _CODES):
            service.remark(setting, f"SuccessExitStatus={lost} is lost, because only an exit code can be a success")
    return sorted(codes - {0})
