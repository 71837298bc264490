#!/usr/bin/env bash
# Pin the newest allowed versions of all dependencies in requirements/, with their hashes. `make lock` runs this.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
"${PYTHON:-python3}" -m venv "$tools"
"$tools/bin/python" -m pip install -q uv
oldest=$(sed -nE 's/^requires-python = ">=(.*)"/\1/p' pyproject.toml)

# Write requirements/NAME.lock. It fits every supported Python, whichever one runs this. Usage: lock NAME ARGUMENTS...
lock() {
  "$tools/bin/uv" pip compile -q --upgrade --generate-hashes --universal --python-version "$oldest" \
    --custom-compile-command 'make lock' -o "requirements/$1.lock" "${@:2}"
}

# Lock packages that only one target needs, in versions that fit the development tools. Usage: beside NAME PACKAGES...
beside() {
  printf '%s\n' "${@:2}" | lock "$1" -c requirements/dev.lock -
}

lock run --extra build --extra s3 --extra age pyproject.toml
lock dev --extra build --extra dev --extra tracing --extra s3 --extra age pyproject.toml
beside compile 'mypy[mypyc]' types-protobuf
beside docs sphinx myst-parser furo
beside wheels auditwheel patchelf
beside server deflate py-rattler pyelftools
beside twine twine 'readme-renderer[md]'
beside browser playwright axe-playwright-python
beside types basedpyright
beside coverage coverage
beside mutations mutmut
beside examples fastapi uvicorn flask gunicorn gevent
beside patroni 'patroni[etcd3]' 'psycopg[binary]'

"$tools/bin/python" -m pip install -q --require-hashes -r requirements/server.lock
"$tools/bin/python" scripts/package/server/conda_packages.py lock
