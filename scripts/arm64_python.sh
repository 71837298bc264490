#!/bin/bash
# Builds DIRECTORY/python: conda-forge's Python for ARM64 under qemu-user, with the pinned dependencies and this source.
# It needs Debian and micromamba, but neither root, nor a binfmt handler, nor a foreign architecture in dpkg.
#
# Usage: scripts/arm64_python.sh PYTHON_WITH_PIP DIRECTORY
set -euo pipefail

home=$(realpath -m "$2")
mkdir -p "$home/lists/partial" "$home/cache/archives/partial"
: >"$home/status"
apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64
    -o "Dir::State::Lists=$home/lists" -o "Dir::State::status=$home/status" -o "Dir::Cache=$home/cache")
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends libstdc++6
for package in "$home"/cache/archives/*.deb; do dpkg-deb -x "$package" "$home/root"; done
[[ -e $home/root/lib ]] || ln -s usr/lib "$home/root/lib"
rm -r "$home/lists" "$home/cache"
micromamba create -q -y -p "$home/conda" --platform linux-aarch64 --override-channels -c conda-forge --no-pyc python=3.15

# pip does not infer the tags of older versions of glibc.
"$1" -m pip install -q --disable-pip-version-check --no-compile --target "$home/site" --only-binary :all: \
    --platform=manylinux{2014,_2_{17..36}}_aarch64 --require-hashes -r requirements/run.lock

# --argv0 makes this script sys.executable, so that child processes are emulated too. QEMU's own option for the
# libraries, -L, would also replace the directory "/", from which kvorumutl opens a path one name at a time.
loader=$(find "$home/root" -type f -name ld-linux-aarch64.so.1)
libraries=$home/root/lib/aarch64-linux-gnu:$home/root/usr/lib/aarch64-linux-gnu
cat >"$home/python" <<END
#!/bin/sh
export PYTHONHOME='$home/conda' PYTHONPATH='$PWD/src:$home/site'
exec qemu-aarch64 '$loader' --library-path '$libraries' --argv0 '$home/python' '$home/conda/bin/python3.15' "\$@"
END
chmod +x "$home/python"
