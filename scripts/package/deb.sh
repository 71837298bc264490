#!/usr/bin/env bash
# Pack a server as dist/kvorum_VERSION_ARCHITECTURE.deb, for every release of Debian and Ubuntu. `make deb` runs this.
# Usage: deb.sh [TREE], where the default is dist/server.
set -euo pipefail
tree=$(realpath "${1:-$(dirname "$0")/../../dist/server}")
cd "$(dirname "$0")/../.."
sources=(Makefile pyproject.toml README.md LICENSE NOTICE requirements scripts src deploy/{completions,debian,install-service,kvorum.env,systemd})
umask 022

fail() {
  echo "make deb $1" >&2
  exit 1
}

digits() {
  date -u -d "@$1" +%Y%m%d%H%M%S
}

command -v dpkg-deb >/dev/null || fail 'needs dpkg. On other systems, use the archive of make artifacts.'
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
version=$("$tree/bin/python3" -I scripts/version.py debian)+$revision

build=$(mktemp -d "${TMPDIR:-/var/tmp}/kvorum-deb.XXXXXX")
trap 'rm -rf "$build"' EXIT
root=$build/root share=$build/root/usr/share
mkdir -p "$root"/{DEBIAN,usr/{bin,lib}} "$share/doc/kvorum" dist

# The commands run from the copy that postinst makes, because dpkg replaces the tree under a running member.
cp -R "$tree" "$root/usr/lib/kvorum"
ln -s ../lib/kvorum-runtime/bin/kvorum{,ctl,utl} "$root/usr/bin"
install -Dm644 -t "$root/usr/lib/systemd/system" "$tree"/share/systemd/*.service
sed -i 's|/opt/kvorum/bin/|/usr/bin/|' "$root"/usr/lib/systemd/system/*
cp -R "$tree"/share/{bash-completion,fish,man,zsh} "$share"
gzip -9n "$share"/man/man1/*
install -Dm644 deploy/debian/needrestart.conf "$root/etc/needrestart/conf.d/kvorum.conf"
install -Dm644 deploy/debian/lintian-overrides "$share/lintian/overrides/kvorum"

cp NOTICE "$share/doc/kvorum"
sed -E -e 's,^share/licenses/kvorum,/usr/share/common-licenses/Apache-2.0,' \
  -e 's,(^| )(lib/|share/licenses),\1/usr/lib/kvorum/\2,' "$tree/share/licenses/README" >"$share/doc/kvorum/copyright"
gzip -9n >"$share/doc/kvorum/changelog.gz" <<END
kvorum ($version) stable; urgency=medium

  * CHANGELOG.md in the repository lists the changes.

 -- $maintainer  $(date -u -R -d "@$time")
END

install -t "$root/DEBIAN" deploy/debian/{postinst,postrm,prerm}
echo /etc/needrestart/conf.d/kvorum.conf >"$root/DEBIAN/conffiles"
(cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
cat >"$root/DEBIAN/control" <<END
$(grep -Ev '^(#|Maintainer:)' deploy/debian/control)
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
END
chmod -R u=rwX,go=rX,a-s "$root"

# A low level saves minutes on a small machine.
SOURCE_DATE_EPOCH=$time dpkg-deb --root-owner-group -Zxz -z2 --build "$root" "$build" >/dev/null
rm -f dist/kvorum_*.deb
mv "$build"/kvorum_*.deb dist
echo "The package is" dist/kvorum_*.deb
