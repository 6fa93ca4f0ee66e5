"""A temporary PostgreSQL server for the tests, the demo and the benchmark. They load this file with ``runpy``."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import psycopg

_DEBIAN = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")), reverse=True)
# A server on PATH comes first. Debian puts only wrappers of the clients there.
_ON_PATH = [folder for folder in os.get_exec_path() if shutil.which("initdb", path=folder)]
SEARCH_PATH = os.pathsep.join([*_ON_PATH, *_DEBIAN, *os.get_exec_path(), "/usr/sbin"])
# PostgreSQL and pgbouncer refuse to run as root.
USER = "nobody" if os.geteuid() == 0 else None


class Server:
    """A server on ``port`` that trusts the role ``postgres``. With ``primary``, it is a standby of that server."""

    MISSING = "PostgreSQL is not installed: apt-get install postgresql"

    def __init__(self, port, *, primary=None, **settings):
        self.port = port
        self.url = f"postgresql://postgres@127.0.0.1:{port}/postgres"
        # The caller's temporary directory may be closed to USER.
        self.directory = Path(tempfile.mkdtemp(prefix="cronstable-postgres-", dir="/tmp" if USER else None))
        self.log = self.directory / "log"
        self._process = None
        self._settings = {"port": port, "listen_addresses": "127.0.0.1", "unix_socket_directories": "", "fsync": "off"}
        self._settings |= {"shared_buffers": "16MB", "dynamic_shared_memory_type": "mmap", **settings}
        if USER:
            shutil.chown(self.directory, USER)
        if primary is None:
            command = ["initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C"]
        else:
            command = ["pg_basebackup", "--dbname", primary.url, "--write-recovery-conf", "--checkpoint=fast"]
        if self._spawn(*command, "--no-sync", "-D", "data").wait(120):
            raise OSError(f"{command[0]} failed; see {self.log}")

    @staticmethod
    def find(program="initdb"):
        """Return the path of a program, or None if it is not installed."""
        return shutil.which(program, path=SEARCH_PATH)

    def start(self, **environment):
        """Start the server unless it runs, and wait until it answers."""
        if self._process is None:
            options = [f"--{key}={value}" for key, value in self._settings.items()]
            self._process = self._spawn("postgres", "-D", "data", *options, **environment)
            self._wait_for(self._process, self.url)

    def send(self, number):
        """Send a signal to all of the server's processes. Each has its own process group."""
        parent = psutil.Process(self._process.pid)
        parent.suspend()  # It must not fork meanwhile.
        for process in [*parent.children(), parent]:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def stop(self, number=signal.SIGINT):
        """Shut the server down. SIGINT is orderly, and SIGQUIT is immediate."""
        if self._process is not None:
            self.send(signal.SIGCONT)
            self._process.send_signal(number)
            self._process.wait(60)
            self._process = None

    def kill(self):
        self.send(signal.SIGKILL)
        self._process.wait(60)
        self._process = None

    def close(self):
        self.stop(signal.SIGQUIT)
        shutil.rmtree(self.directory, ignore_errors=True)

    def query(self, statement, *values):
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else []

    def write_file(self, name, text):
        """Write a file that only the server can read."""
        path = self.directory / name
        path.write_text(text)
        path.chmod(0o600)
        if USER:
            shutil.chown(path, USER)

    @contextmanager
    def run_pgbouncer(self, port):
        """Run pgbouncer in transaction mode in front of the server, and yield its URL."""
        self.write_file(
            "pgbouncer.ini",
            f"[databases]\npostgres = host=127.0.0.1 port={self.port} user=postgres\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
            "pool_mode = transaction\ndefault_pool_size = 3\nserver_round_robin = 1\n",
        )
        url = self.url.replace(str(self.port), str(port))
        with self._spawn("pgbouncer", "pgbouncer.ini") as process:
            try:
                self._wait_for(process, url)
                yield url
            finally:
                process.kill()

    def _spawn(self, program, *arguments, **environment):
        with self.log.open("ab") as log:
            return subprocess.Popen(
                [self.find(program), *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                user=USER,
                env={"LC_ALL": "C", **environment},
                start_new_session=True,
            )

    def _wait_for(self, process, url):
        deadline = time.monotonic() + 60
        while psycopg.pq.PGconn.ping(url.encode()) != psycopg.pq.Ping.OK:
            if process.poll() is not None or time.monotonic() > deadline:
                raise OSError(f"the server does not answer: {self.log.read_text()[-1000:]}")
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.05)
