#!/usr/bin/env bash
# Install Kvorum into a directory: with compiled modules if this machine can compile them, otherwise without.
# `make install` runs this.
set -euo pipefail
cd "$(dirname "$0")/.."
directory=$1 log=dist/compile.log

if [[ -e $directory && ! -e $directory/pyvenv.cfg ]]; then
  echo "make install needs a directory of its own, but $directory has other files" >&2
  exit 1
fi
scripts/environment.sh .venv/bin/python "$directory" --require-hashes -r requirements/run.lock
pip=("$directory/bin/python" -m pip -q --disable-pip-version-check)

mkdir -p dist
package=(--no-build-isolation .)
headers=$(.venv/bin/python -c 'import sysconfig; print(sysconfig.get_path("include"))')
if ! ${CC:-cc} -E -I "$headers" - <<<'#include <Python.h>' >/dev/null 2>&1; then
  result="without compiled modules. For a faster server, install a C compiler and the header files of Python \
(on Debian: gcc and python3-dev), then run make install again"
elif echo "Compiling takes several minutes." && make dist/compiled >$log 2>&1; then
  package=(dist/compiled/*.whl)
  result="with compiled modules"
else
  result="without compiled modules, because the compiler failed: see $log"
fi
"${pip[@]}" install --no-deps --force-reinstall "${package[@]}"
echo "Kvorum is installed in $directory/bin, $result."
