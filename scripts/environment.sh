#!/usr/bin/env bash
# Install packages into a virtual environment, whatever an interrupted or failed attempt has left of it.
# Usage: environment.sh PYTHON DIRECTORY PIP_INSTALL_ARGUMENTS...
set -euo pipefail
python=$1 directory=$2
own_python=$directory/bin/python
unfinished=$directory/.unfinished-$(cksum <<<"${*:3}" | cut -d' ' -f1) # one mark for each installation
is_supported='import sys; sys.exit(sys.version_info < (3, 11))'

fail() {
  echo "$1" >&2
  exit 1
}

has_pip() {
  "$own_python" -c 'import pip._internal.commands.install' 2>/dev/null
}

# An environment that only lacks pip may be the user's own, so it keeps its packages.
is_usable() {
  # After a move or a copy, its commands would run the files at the old path.
  [[ ! -s $directory/.path || $(<"$directory/.path") -ef $directory ]] || return 1
  "$own_python" -c "$is_supported" 2>/dev/null && [[ -e $directory/pyvenv.cfg ]] || return 1
  has_pip || { "$own_python" -m ensurepip --default-pip >/dev/null 2>&1 && has_pip; }
}

create() {
  local version remedy='install a newer one, and name it, as in `make run PYTHON=python3.13`.'
  # $python is not quoted, because it may be a command with arguments.
  version=$($python -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null) ||
    fail "Kvorum needs Python 3.11 or newer, but $python does not run: ${remedy/a newer one/Python}"
  $python -c "$is_supported" || fail "Kvorum needs Python 3.11 or newer, but $python is $version: $remedy"
  $python -c 'import sys; sys.exit(sys.maxsize < 1 << 32)' ||
    fail "A member needs a 64-bit system, but $python has 32 bits. For kvorumctl and the client alone, use \`pip install .\`."
  $python -c 'import ensurepip, venv' 2>/dev/null ||
    fail "$python lacks venv: install it (on Debian and Ubuntu, \`apt install python$version-venv\`), and run make again."
  rm -rf "$directory"/{bin/python*,lib/python*,.run,.dev}
  $python -m venv "$directory"
}

is_usable || create
(cd "$directory" && pwd -P >.path)
# pip takes a package for installed once its metadata is there, even if other files are missing.
again=
if [[ -e $unfinished ]]; then again=--ignore-installed; fi
touch "$unfinished"
"$own_python" -m pip -q --disable-pip-version-check install $again "${@:3}"
rm -f "$unfinished"
