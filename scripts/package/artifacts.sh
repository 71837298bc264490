#!/usr/bin/env bash
# Build the files of a release, or the kinds that the arguments name, in dist/artifacts. `make artifacts` runs this.
# docs/design/releasing.md describes the files, and the variables that name their publisher.
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD python=$PWD/.venv/bin/python PATH=$PATH:$PWD/.peers/helm/bin
all='sdist wheel compiled archive deb chart'
kinds=${*:-$all}
unset MAKEFLAGS "${!HATCH_@}"
umask 022

fail() {
  echo "make artifacts $1" >&2
  exit 1
}

wanted() {
  [[ " $kinds " == *" $1 "* ]]
}

build() {
  PATH=$root/.venv/bin:$PATH make "$1" PYTHON=python # PYTHON is split at spaces
}

for kind in $kinds; do
  [[ " $all " == *" $kind "* ]] || fail "cannot build \"$kind\". The kinds are: $all"
done
if wanted chart; then
  command -v helm >/dev/null || fail "needs Helm for the chart. ARGS='sdist wheel compiled archive deb' leaves the chart out."
  [[ ! ${KVORUM_IMAGE:-} || $KVORUM_IMAGE =~ ^[a-z0-9-]+[.:][a-z0-9.:-]+(/[a-z0-9._-]+)+$ ]] ||
    fail 'needs a KVORUM_IMAGE of the form HOST/OWNER/NAME, in lower case and without a tag.'
fi

build=$(mktemp -d "${TMPDIR:-/var/tmp}/kvorum-artifacts.XXXXXX")
trap 'rm -rf "$build"' EXIT
out=$build/artifacts
mkdir "$out" "$build/unpacked"

# The packages name their commit, so they must have its files and no others.
if [[ -e .git ]]; then
  changes=$(git status --porcelain --untracked-files=no)
  [[ ! $changes ]] || fail "builds the last commit, so commit these changes first:"$'\n'"$changes"
  git -c advice.detachedHead=false clone -q . "$build/clone"
  cd "$build/clone"
  SOURCE_DATE_EPOCH=$(git log -1 --no-show-signature --format=%ct)
else # the files of an archive have the time of its commit
  SOURCE_DATE_EPOCH=$(date -r pyproject.toml +%s)
fi
export SOURCE_DATE_EPOCH
"$python" scripts/version.py check
"$python" -m hatchling build -t sdist -d "$build"
if wanted sdist; then cp "$build"/kvorum-*.tar.gz "$out"; fi
source=$PWD

# The others are built from the sdist, which shows that it is complete.
cd "$build/unpacked"
tar -xmf "$build"/kvorum-*.tar.gz --strip-components=1
if wanted wheel; then "$python" -m hatchling build -t wheel -d "$out"; fi
# These three share one compilation.
if wanted compiled; then
  build wheels
  cp dist/*linux*.whl "$out"
fi
if wanted archive || wanted deb; then build dist/server; fi
if wanted archive; then PYTHONPATH=dist/server-tools .venv/bin/python scripts/package/server/archive.py dist/server "$out"; fi
if wanted deb; then
  "$source/scripts/package/deb.sh" dist/server # the version of the package comes from the repository
  cp "$source"/dist/kvorum_*.deb "$out"
fi
if wanted chart; then
  cp -rL deploy/helm "$build/chart"
  cp LICENSE NOTICE "$build/chart"
  sed -i "s|^  repository: kvorum$|  repository: ${KVORUM_IMAGE:-kvorum}|" "$build/chart/values.yaml"
  helm package --destination "$out" "$build/chart"
fi

cd "$out"
sha256sum kvorum* >SHA256SUMS
cd "$root"
mkdir -p dist
rm -rf dist/artifacts.new
mv "$out" dist/artifacts.new
rm -rf dist/artifacts
mv dist/artifacts.new dist/artifacts
ls -1 dist/artifacts/*
