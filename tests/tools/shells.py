"""Presses the Tab key in real shells."""

from shlex import join, quote

SHELLS = ("bash", "zsh", "fish")
FILES = "mkdir certs; touch backup.db certs/ca.pem 'old copy.db' members.txt"
COMPLETED = {
    "kvorumutl snapshot restore back": "backup.db",
    "kvorumutl snapshot status ol": "old copy.db",
    "kvorumutl snapshot restore backup.db --data-dir=certs/": "--data-dir=certs/ca.pem",
    "kvorumctl --cacert=mem": "--cacert=members.txt",
    "kvorumctl --cacert mem": "members.txt",
    "kvorumctl mem": "member",
    "kvorumctl --endpoints=http://a:2379,[::1]:2379 --user ada:a@b --key= mem": "member",
    "kvorumctl get --keys": "--keys-only",
    "kvorumctl get --write-out=j": "--write-out=json",
    "kvorumctl get -w j": "json",
}
"""Lines, each with what the Tab key makes of its last word, in a directory with ``FILES``."""


def typing(shell, setup, lines):
    """Return a script that prints the completed last word of each line. The shell first runs ``setup``."""
    if shell == "fish":
        asked = (f"complete -C {quote(line)} | cut -f1" for line in lines)
        return join(["fish", "-c", "\n".join([setup, *asked])])
    start, prepare = {
        "bash": ("bash --norc", "set -o emacs"),
        "zsh": ("zsh -f +o nomatch", "bindkey -e; autoload compinit; compinit -u -D"),
    }[shell]
    typed = (f"{line}\t\x01last " for line in lines)  # Ctrl-A moves to the beginning of the line
    keys = [prepare, setup, 'last() { echo "${@: -1}" >>.words; }', *typed, "exit"]
    terminal = f"TERM=xterm script -qc {quote(start)} /dev/null >/dev/null"
    return rf"printf '%s\n' {join(keys)} | {terminal}; cat .words; rm .words"
