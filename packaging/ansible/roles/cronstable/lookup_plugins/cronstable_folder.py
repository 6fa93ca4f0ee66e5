"""Reads the user's folder, and decrypts the files that Vault has encrypted."""

from __future__ import annotations

import base64
import fnmatch
import json
from collections.abc import Iterator
from pathlib import Path

from ansible.errors import AnsibleError
from ansible.parsing.vault import is_encrypted
from ansible.plugins.lookup import LookupBase

IGNORED = (".git", ".gitattributes", ".gitignore", ".gitkeep", ".DS_Store", ".*.sw?", ".#*", "*~")
MAX_MIB = 64


def list_files(folder: Path) -> Iterator[Path]:
    """Yield the files of a folder and its subfolders. Links are followed."""
    for path in sorted(folder.iterdir()):
        if any(fnmatch.fnmatchcase(path.name, pattern) for pattern in IGNORED):
            continue
        if path.is_dir():
            yield from list_files(path)
        elif path.is_file():
            yield path
        else:
            raise AnsibleError(f"{path} is a broken link or a special file; remove it")


class LookupModule(LookupBase):  # type: ignore[misc]  # Ansible has no types
    """``lookup('cronstable_folder', path)`` gives one Base64 string, in which Ansible finds no template."""

    def run(self, terms: list[str], variables: object = None) -> list[str]:
        folder, files, size = Path(terms[0]), {}, 0
        try:
            for path in list_files(folder):
                size += path.stat().st_size
                if size > MAX_MIB * 2**20:
                    raise AnsibleError(f"{folder} holds more than {MAX_MIB} MiB; install large files in another way")
                files[str(path.relative_to(folder))] = self._read(path)
        except OSError as error:
            raise AnsibleError(f"{error.filename}: {error.strerror}; check cronstable_folder") from None
        if not any(file["content"] for name, file in files.items() if "/" not in name):
            raise AnsibleError(f"{folder} is empty, so the nodes would lose all jobs; check cronstable_folder")
        return [base64.b64encode(json.dumps(files).encode()).decode()]

    def _read(self, path: Path) -> dict[str, object]:
        content = path.read_bytes()
        is_secret = is_encrypted(content)
        if is_secret:
            try:
                decrypted = self._loader.get_real_file(str(path.absolute()))
            except AnsibleError:
                raise AnsibleError(f"{path} is encrypted; give its password with --ask-vault-pass") from None
            content = Path(decrypted).read_bytes()
            self._loader.cleanup_tmp_file(decrypted)
        is_program = bool(path.stat().st_mode & 0o100)
        return {"content": base64.b64encode(content).decode(), "is_program": is_program, "is_secret": is_secret}
