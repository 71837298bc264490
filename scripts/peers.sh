#!/usr/bin/env bash
# Install programs that tests and benchmarks need and that PyPI does not have: etcd 3.4, to compare the v2 API with,
# load generators, a browser, MinIO, Helm, common tools, and, where Go is installed, etcd 3.6 and 3.7 in .peers/, with the tools of 3.7.
# `peers.sh bench` installs no packages. It builds the Go programs that only `make bench` and its tests need, and etcd 3.7.
# `peers.sh stores` installs only SeaweedFS and rclone, on which `make slow` tests the archive.
# `peers.sh guides` installs only the packages that `make test-guides` needs in addition.
set -euo pipefail
cd "$(dirname "$0")/.."

# Build a release of a program from its Go module. Usage: build PROGRAM VERSION MODULE VERSION_COMMAND
build() {
  local program=$PWD/.peers/$1-${2%.*} module
  if [ -x "$program" ] && [[ $("$program" "$4") == "$1 "[Vv]"ersion: $2"$'\n'* ]]; then return; fi
  module=$(mktemp -d)
  (
    cd "$module"
    go mod init peer
    go get "go.etcd.io/etcd/$3/v3@v$2"
    go build -o "$program" "go.etcd.io/etcd/$3/v3"
  ) 2>"$module/log" || { cat "$module/log" >&2; return 1; }
  rm -r "$module"
}

# Build etcd's load generator. It cannot print its version. Usage: build_benchmark VERSION
build_benchmark() {
  local program=$PWD/.peers/benchmark-${1%.*} module
  if [ -x "$program" ]; then return; fi
  module=$(mktemp -d)
  (
    cd "$module"
    go mod init peer
    go get "go.etcd.io/etcd/v3@v$1"
    go build -mod=mod -o "$program" go.etcd.io/etcd/v3/tools/benchmark
  ) 2>"$module/log" || { cat "$module/log" >&2; return 1; }
  rm -r "$module"
}

# Install the packages of missing programs. Each line of the input has a program and its package.
install_packages() {
  local missing=()
  while read -r program package; do
    command -v "$program" >/dev/null || missing+=("$package")
  done
  ((${#missing[@]})) || return 0
  if ! command -v apt-get >/dev/null || [ "$(id -u)" != 0 ]; then
    echo "peers: please install: ${missing[*]}" >&2
    exit 1
  fi
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -qq
  # This policy keeps the packages from starting their servers.
  printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
  trap 'rm -f /usr/sbin/policy-rc.d' EXIT
  apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

if [ "${1:-}" = guides ]; then
  install_packages <<'END'
dig bind9-dnsutils
pg_ctlcluster postgresql
END
  exit
fi

if [ "${1:-}" = stores ]; then
  if [ -x .peers/stores/bin/weed ] && [ -x .peers/stores/bin/rclone ]; then exit; fi
  if command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$PWD/.peers/stores" --override-channels -c conda-forge seaweedfs rclone
  else
    echo "peers: without micromamba, the tests that need SeaweedFS or rclone are left out" >&2
  fi
  exit
fi

PATH=$PATH:/usr/local/go/bin # where Go's own installer puts it
release=3.7.4
if command -v go >/dev/null; then
  build etcd $release server --version
  build etcdctl $release etcdctl version
  build etcdutl $release etcdutl version
  if [ "${1:-}" = bench ]; then
    build_benchmark 3.7.3
    go build -C tests/system/ecosystem/go -o "$PWD/.peers/bench-load" "$PWD"/bench/harness/go/*.go
  else
    build etcd 3.6.17 server --version
  fi
else
  echo "peers: without Go, the tests and benchmarks that need etcd 3.6 and 3.7 are left out" >&2
fi
if [ ! -x .peers/minio/bin/minio ]; then
  if command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$PWD/.peers/minio" -c conda-forge minio-server
  else
    echo "peers: without micromamba, the tests and benchmarks that need MinIO are left out" >&2
  fi
fi
if [ "${1:-}" = bench ]; then exit; fi
if [ ! -x .peers/helm/bin/helm ]; then
  if command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$PWD/.peers/helm" -c conda-forge kubernetes-helm=4
  else
    echo "peers: without micromamba, the tests of the Helm chart are left out" >&2
  fi
fi

install_packages <<'END'
age age
chromium chromium
curl curl
etcd etcd-server
etcdctl etcd-client
fish fish
git git
h2load nghttp2-client
haproxy haproxy
ip iproute2
java default-jdk-headless
nft nftables
nginx nginx-light
node nodejs
npm npm
promtool prometheus
strace strace
wrk wrk
zsh zsh
END
