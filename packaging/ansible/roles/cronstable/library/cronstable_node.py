#!/usr/bin/python
"""Carries out one step of the role on a node. This module is private to the role."""

import fcntl
import os
from functools import partial

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.cronstable_role import files, service, steps, unit

STEPS = ["inspect", "install", "validate", "log_in", "upgrade", "deploy", "start", "check"]
ARGUMENTS = {
    "step": {"required": True, "choices": STEPS},
    "bundle": {},
    "python": {},
    "environment": {},
    "needs_ssh": {"type": "bool"},
    "files": {"no_log": True},
    "additions": {"no_log": True},
    "commit": {},
    "reloaded_at": {"type": "float"},
    "run_timeout": {"type": "int"},
    "health_timeout": {"type": "int"},
}


def main() -> None:
    module = AnsibleModule(ARGUMENTS, supports_check_mode=True)
    arguments = {name: value for name, value in module.params.items() if value is not None}
    wanted = files.decode(arguments.pop("files")) if "files" in arguments else {}
    try:
        additions = unit.decode(arguments.pop("additions")) if "additions" in arguments else unit.Additions()
    except service.Failure as error:
        module.fail_json(str(error))
    values = [*unit.Additions.read().list_values(), *additions.list_values()]
    hide = partial(files.hide_secrets, files=wanted, values=values)
    os.umask(0o022)
    with open(os.open("/run/cronstable-role.lock", os.O_CREAT, 0o600)) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            module.fail_json("another deployment or an unfinished upgrade is at work on this node; try again later")
        try:
            step = getattr(steps.Steps(wanted, additions, hide, is_check=module.check_mode), arguments.pop("step"))
            module.exit_json(**step(**arguments))
        except (service.Failure, OSError) as error:
            module.fail_json(" ".join(hide(str(error))))


if __name__ == "__main__":
    main()
