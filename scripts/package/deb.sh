#!/usr/bin/env bash
# Build dist/kvorum_VERSION_ARCHITECTURE.deb from deploy/debian, for this release of Debian or Ubuntu. `make deb` runs this.
set -euo pipefail
cd "$(dirname "$0")/../.."
sources=(Makefile pyproject.toml README.md LICENSE NOTICE requirements scripts src deploy/debian deploy/systemd)

# The package must not depend on the builder's own Python, permissions or arguments of make.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin:$PATH
unset "${!PYTHON@}" MAKEFLAGS
umask 022

fail() {
  echo "make deb $1" >&2
  exit 1
}

digits() {
  date -u -d "@$1" +%Y%m%d%H%M%S
}

command -v dpkg >/dev/null || fail 'needs Debian or Ubuntu. On other systems, use make install.'
[[ $(getconf LONG_BIT) == 64 ]] || fail 'needs a 64-bit system, as Kvorum does.'
{ command -v dpkg-checkbuilddeps >/dev/null && dpkg-checkbuilddeps deploy/debian/control; } ||
  fail "needs Python 3.11 or newer as the system's, and: apt install build-essential debhelper python3-dev python3-venv"

maintainer=${KVORUM_MAINTAINER:-$(sed -n 's/^Maintainer: //p' deploy/debian/control)}
[[ $maintainer =~ ^[^\<[:cntrl:]]+\ \<[^[:space:]]+@[^[:space:]]+\>$ ]] || fail 'needs a KVORUM_MAINTAINER of the form: NAME <ADDRESS>'

# A later commit has a higher version, also in a shallow clone. The count orders the commits of one second.
if [[ -e .git ]]; then
  time=$(git log -1 --no-show-signature --format=%ct)
  revision=$(digits "$time").$(git rev-list --count HEAD).g$(git rev-parse HEAD | cut -c -8)
  if [[ $(git status --porcelain -- "${sources[@]}") ]]; then
    time=$(date +%s)
    revision=${revision%.g*}.local$time
  fi
else # the files of an archive have the time of its commit
  time=$(find "${sources[@]}" -type f ! -name '*.pyc' -printf '%Ts\n' | sort -n | tail -1)
  revision=$(digits "$time")
fi
. /etc/os-release
version=$(python3 scripts/version.py debian)+$revision+${ID//[^a-z]/}${VERSION_ID:-}

build=$(mktemp -d "${TMPDIR:-/var/tmp}/kvorum-deb.XXXXXX")
trap 'rm -rf "$build"' EXIT
mkdir -p "$build/kvorum" dist
tar -c --exclude=__pycache__ --mode=u+w,go=rX "${sources[@]}" | tar -xm --no-same-owner -C "$build/kvorum"
mv "$build"/kvorum/{deploy/,}debian
NEW=$maintainer awk '/^Maintainer:/ { $0 = "Maintainer: " ENVIRON["NEW"] } { print }' deploy/debian/control >"$build/kvorum/debian/control"
# The copy has no repository from which the build could read the commit.
if [[ -e .git && ! -e src/kvorum/commit.txt ]]; then git rev-parse HEAD >"$build/kvorum/src/kvorum/commit.txt"; fi
cat >"$build/kvorum/debian/changelog" <<END
kvorum ($version) ${VERSION_CODENAME:-unstable}; urgency=medium

  * CHANGELOG.md in the repository lists the changes.

 -- $maintainer  $(date -u -R -d "@$time")
END
(cd "$build/kvorum" && dpkg-buildpackage --build=binary --no-sign)
rm -f dist/kvorum_*.deb
mv "$build"/kvorum_*.deb dist
echo "The package is" dist/kvorum_*.deb
