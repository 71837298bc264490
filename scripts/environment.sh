#!/usr/bin/env bash
# Install packages into a virtual environment, whatever an interrupted or failed attempt has left of it.
# Usage: environment.sh PYTHON DIRECTORY PIP_INSTALL_ARGUMENTS...
set -euo pipefail
python=$1 directory=$2
own_python=$directory/bin/python
unfinished=$directory/.unfinished-$(cksum <<<"${*:3}" | cut -d' ' -f1) # one mark for each installation
log=$directory/install.log
is_supported='import sys; sys.exit(sys.version_info < (3, 15))'

fail() {
  echo "$1" >&2
  exit 1
}

has_pip() {
  "$own_python" -c 'import pip._internal.commands.install' 2>/dev/null
}

# Debian and Ubuntu have ensurepip in a separate package, which only root can install. But any user can download
# the package with the wheel of pip that ensurepip would use.
add_debians_pip() (
  downloads=$(mktemp -d) || exit
  trap 'rm -rf "$downloads"' EXIT
  # The system's lists of packages may be outdated, and container images have none.
  own_lists=(-o "Dir::State::Lists=$downloads" -o "Dir::Cache=$downloads")
  (
    cd "$downloads" || exit
    apt-get download python3-pip-whl ||
      { apt-get "${own_lists[@]}" update && apt-get "${own_lists[@]}" download python3-pip-whl; }
  ) && dpkg-deb --extract "$downloads"/*.deb "$downloads/files" || exit
  wheel=$(echo "$downloads"/files/usr/share/python-wheels/pip-*.whl)
  "$own_python" "$wheel/pip" --isolated install --no-index "$wheel"
)

add_pip() {
  if "$own_python" -c 'import ensurepip'; then "$own_python" -m ensurepip --default-pip; else add_debians_pip; fi
  has_pip
} >/dev/null 2>&1

# An environment that only lacks pip may be the user's own, so it keeps its packages.
is_usable() {
  # After a move or a copy, its commands would run the files at the old path.
  [[ ! -s $directory/.path || $(<"$directory/.path") -ef $directory ]] || return 1
  "$own_python" -c "$is_supported" 2>/dev/null && [[ -e $directory/pyvenv.cfg ]] || return 1
  has_pip || add_pip
}

create() {
  local version needs='Kvorum needs Python 3.15 or newer'
  local remedy='get it with `micromamba create -y -p ~/python3.15 -c conda-forge python=3.15 && export PYTHON=~/python3.15/bin/python3`'
  remedy+=' or `uv python install 3.15`, and run make again.'
  if [[ $python == python3 ]] && ! python3 -c "$is_supported" && python3.15 -c ''; then python=python3.15; fi 2>/dev/null
  # $python is not quoted, because it may be a command with arguments.
  version=$($python -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null) ||
    fail "$needs, but $python does not run: $remedy"
  $python -c "$is_supported" || fail "$needs, but $python is $version: $remedy"
  $python -c 'import sys; sys.exit(sys.maxsize < 1 << 32)' ||
    fail "A member needs a 64-bit system, but $python has 32 bits. For kvorumctl and the client alone, use \`pip install .\`."
  rm -rf "$directory"/{bin/python*,lib/python*,.run,.dev}
  if $python -c 'import ensurepip, venv' 2>/dev/null; then
    $python -m venv "$directory"
  elif ! { $python -m venv --without-pip "$directory" 2>/dev/null && add_pip; }; then
    fail "$python lacks venv: install it (on Debian and Ubuntu, \`apt install python$version-venv\`), and run make again."
  fi
}

# A failed build prints hundreds of lines, and none of them says what to install.
explain_failure() {
  local packages version
  if grep -q 'No space left on device' "$log" ||
    ! grep -qE 'Failed building wheel|(wheel|metadata|egg_info).* did not run successfully' "$log"; then
    fail "$errors"
  fi
  # A build can also fail while pip is collecting the package.
  packages=$(sed -nE 's/.*Failed building wheel for //p' "$log" | sort -u | paste -sd ' ')
  [[ $packages ]] || packages=$(sed -nE 's/^(Collecting|Processing) ([^ =]+).*/\2/p' "$log" | tail -n 1)
  [[ $packages && $packages != kvorum ]] || fail "$errors"
  version=$("$own_python" -c 'import sys; print("%d.%d" % sys.version_info[:2])')
  fail "There is no wheel of $packages for Python $version on this machine, and pip could not build one: see $log.
Install a C compiler, patch and Python's header files (on Debian and Ubuntu, \`apt install build-essential python$version-dev libffi-dev\`),
and Rust if that log asks for it. Then run make again."
}

is_usable || create
(cd "$directory" && pwd -P >.path)
# pip takes a package for installed once its metadata is there, even if other files are missing.
again=
if [[ -e $unfinished ]]; then again=--ignore-installed; fi
touch "$unfinished"
# The log gets all of pip's output. Its warnings and errors are also kept apart, to be shown.
: >"$log"
errors=$("$own_python" -m pip --disable-pip-version-check install --no-input $again "${@:3}" 2>&1 >>"$log" | tee -a "$log") ||
  explain_failure
[[ ! $errors ]] || echo "$errors" >&2
rm -f "$unfinished" "$log"
