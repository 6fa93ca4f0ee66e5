#!/usr/bin/python
"""Carries out one step of the role on a node. This module is private to the role."""

import fcntl
import os

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.cronstable_role import files, service, steps

ARGUMENTS = {
    "step": {"required": True, "choices": ["inspect", "install", "validate", "upgrade", "deploy", "start", "check"]},
    "bundle": {},
    "python": {},
    "environment": {},
    "needs_ssh": {"type": "bool"},
    "files": {"no_log": True},
    "reloaded_at": {"type": "float"},
    "run_timeout": {"type": "int"},
    "health_timeout": {"type": "int"},
}


def main() -> None:
    module = AnsibleModule(ARGUMENTS, supports_check_mode=True)
    arguments = {name: value for name, value in module.params.items() if value is not None}
    wanted = files.decode(arguments.pop("files")) if "files" in arguments else {}
    os.umask(0o022)
    with open(os.open("/run/cronstable-role.lock", os.O_CREAT, 0o600)) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            module.fail_json("another deployment or an unfinished upgrade is at work on this node; try again later")
        try:
            step = getattr(steps.Steps(service.Service(), wanted, is_check=module.check_mode), arguments.pop("step"))
            module.exit_json(**step(**arguments))
        except (service.Failure, OSError) as error:
            module.fail_json(" ".join(files.hide_secrets(str(error), wanted)))


if __name__ == "__main__":
    main()
