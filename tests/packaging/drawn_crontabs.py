"""Draws crontabs with odd lines from a seed.

The commands really run, some of them as root. So no piece names a program that changes anything, or a file to write.
No piece expands to something that differs between two runs, as ``$$`` does.
"""

import random
from dataclasses import dataclass

PLAIN = [b"word", b"x1", b"--flag=value", b"/some/path", b"two words", b" ", b" "]
COMMON = [
    *(b"'a  b'", b'"a  b"', b"''", b"'\"'", b'"\'"', b"'", b'"', b"`"),
    *(b"%", b"%", b"\\%", b"+\\%F", b"%%", b"'%'", b"\\\\%", b"\\\\\\%", b"%INPUT%"),
    *(b"\\", b"\\\\", b"\\\\\\", b"\\n", b"\\ ", b"'\\\\'", b'\\"'),
    *(b"#", b" #", b" # note", b"'#'", b"\\#"),
    *(b"$A", b"${A}", b"${B:-none}", b'"$B"', b"$HOME", b"$ ", b"\\$A", b"$(/run/show in)", b"{{ A }}"),
    *(b"\t", b"  ", b"=", b"~", b" ~/", b"*", b": ", b"- ", b"!", b"{", b"}", "é€😀".encode()),
    *(b" && /run/show ", b" || /run/show ", b"; /run/show ", b" | /run/show ", b" >/dev/null 2>&1 ", b";"),
]
ODD_BYTES = [
    *(b"\r", b"\xff", b"\xe9", b"\xa0", b"\xc3", b"\xed\xa0\x80"),
    *(b"\x00", b"\x01", b"\x08", b"\x0b", b"\x0c", b"\x1b[0m", b"\x1c", b"\x1f", b"\x7f"),
    *(character.encode() for character in "\x85\xa0\u2003\u200b\u2028\u2029\u3000\ufeff\ufffd\uffff"),
]
BLANKS = [b" ", b"\t", b"  ", b" \t "]
ODD_BLANKS = [b"\r", b"\x0b", b"\x0c", b"\x1c", "\xa0".encode(), "\u2003".encode(), "\ufeff".encode()]

NAMES = [b"A", b"A", b"B", b"lower_case", b"SITE"]
ODD_NAMES = [b"a.b", b"a-b", b"1A", b"'A'", b'"A B"', b"export A", "É".encode(), b"", b"_", b"PWD", b"SHLVL", b"IFS"]
SETTINGS = {
    b"PATH": [b"/run:/usr/bin:/bin", b"/usr/bin:$PATH", b"~/bin:/bin"],
    b"SHELL": [b"/bin/bash", b"/bin/sh", b"/usr/bin/bash"],
    b"HOME": [b"/", b"/run/home"],
    b"MAILTO": [b"", b"root", b"ops@example.org", b"a@example.org,b@example.org"],
    b"LANG": [b"C", b"C.UTF-8"],
    b"TZ": [b"Asia/Tokyo"],
}
ODD_SETTINGS = {
    b"PATH": [b"", b".", b"/a%b:/bin"],
    b"SHELL": [b"", b"bash", b"/bin/bash -e", b"/absent"],
    b"HOME": [b"", b"/absent", b"/run/closed", b"~", b"run", b"$HOME", b"/run/home/", b"/run/show"],
    b"MAILTO": [b"a b", b"a;b", b"bob@", b"a,", b"/dev/null", b"$A", b"-x"],
    b"MAILFROM": [b"", b"cron@example.org", b"Cron <cron@example.org>"],
    b"LOGNAME": [b"root", b"other"],
    b"USER": [b"other"],
    b"CRON_TZ": [b"", b"Asia/Tokyo", b"Nowhere"],
    b"RANDOM_DELAY": [b"0", b"5", b"x"],
    b"CONTENT_TYPE": [b"text/html"],
}
AT_BOOT, EACH_MINUTE = b"@reboot", b"* * * * *"
ODD_TIMES = {
    AT_BOOT: [b"@REBOOT", b"@Reboot", b"-@reboot", b"@reboot -n", b"@reboot -q", b"@rebooted", b"@ reboot", b"reboot"],
    EACH_MINUTE: [b"* * * *", b"* * * * * *", b"-* * * * *", b"* * * * * -n", b"* * * * *#"],
}


@dataclass(frozen=True)
class Crontab:
    """The jobs of ``user``. A system crontab names that user in each line."""

    user: str
    is_system: bool
    content: bytes


def draw_crontabs(seed, count, *, times, with_system):
    """Return crontabs of about six lines. Each has a user of its own, except that root has one of each kind."""
    rng = random.Random(seed)
    crontabs = []
    for number in range(count):
        is_system = with_system and number % 3 == 1
        user = "root" if number == 0 or (number == 1 and is_system) else f"user{number}"
        writer = _Writer(rng, rng.choice([0, 0, 0.05, 0.15]), times, [user.encode()] if is_system else [])
        crontabs.append(Crontab(user, is_system, writer.draw_file()))
    return crontabs


@dataclass(frozen=True)
class _Writer:
    """Writes one crontab. ``oddity`` is the chance of each choice to be one that may make a cron refuse the file."""

    rng: random.Random
    oddity: float
    times: tuple[bytes, ...]
    user_column: list[bytes]

    def draw_file(self):
        kinds = self.rng.choices([self._draw_job, self._draw_variable, self._draw_filler], [5, 3, 1], k=5)
        lines = [draw() for draw in [*kinds, self._draw_job]]
        line_break = self._choose([b"\n"], [b"\r\n"])
        return self._choose([b""], ["\ufeff".encode()]) + line_break.join(lines) + self._choose([line_break], [b""])

    def _draw_job(self):
        times = self.rng.choice(self.times)
        columns = self._choose([times], ODD_TIMES[times]).split() + self.user_column
        blank = self.rng.choice([b" ", b" ", *BLANKS])
        start = blank.join(columns) + self._choose([blank], ODD_BLANKS)
        prefix = self._choose([b"", b"", b"", b"A=own ", b"cd / && "], COMMON + ODD_BYTES)
        command = b"%s/run/show %d %s" % (prefix, self.rng.randrange(1000), self._draw_text(5))
        padding = self._choose([b""], [b"", b"", b" " + b"x" * self.rng.randrange(940, 1040)])
        return self._draw_edge() + start + command + padding + self._draw_edge()

    def _draw_variable(self):
        if self.rng.random() < 0.4:
            name, values = self._choose(list(SETTINGS.items()), list(ODD_SETTINGS.items()))
            value = self.rng.choice(values)
        elif self._is_odd():
            name, values = self.rng.choice(list(ODD_SETTINGS.items()))
            value = self.rng.choice(values)
        else:
            name, value = self._choose(NAMES, ODD_NAMES), self._draw_text(3)
        quote = self.rng.choice([b"", b"", b'"', b"'"])
        equals = self.rng.choice([b"=", b"=", b"=", b"=", b" = ", b"= ", b"\t="])
        return self._draw_edge() + name + equals + quote + value + quote + self._draw_edge()

    def _draw_filler(self):
        text = self._choose([b"", b"# " + self._draw_text(3), b"#@reboot /run/show off"], [self._draw_text(2)])
        return self._draw_edge() + text + self._draw_edge()

    def _draw_text(self, most_pieces):
        count = self.rng.randint(1, most_pieces)
        return b"".join(self._choose(self.rng.choice([PLAIN, COMMON]), ODD_BYTES) for _ in range(count))

    def _draw_edge(self):
        return self._choose(BLANKS if self.rng.random() < 0.2 else [b""], ODD_BLANKS)

    def _choose(self, usual, odd):
        return self.rng.choice(odd if self._is_odd() else usual)

    def _is_odd(self):
        return self.rng.random() < self.oddity
