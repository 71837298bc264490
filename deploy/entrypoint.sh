#!/bin/sh
# The entry point of the image. A member refuses a setting that is both a flag and a variable, so the image's
# defaults cannot be in ENV or CMD. This script adds them where neither is given.
set -eu

# The kernel drops a signal for which process 1 has no handler. A blocked one waits until Python has started.
trap 'exit 143' TERM
run() {
  [ $$ != 1 ] || exec env --block-signal=TERM "$@"
  exec "$@"
}

# etcd's image has no entry point, so its commands begin with a program.
case ${1-} in
  etcd | etcdctl | etcdutl | kvorumctl | kvorumutl | /usr/local/bin/etcd*) run "$@" ;;
  kvorum | /*) exec "$@" ;;
esac

if [ $# = 0 ]; then
  export ETCD_LISTEN_CLIENT_URLS="${ETCD_LISTEN_CLIENT_URLS:-http://0.0.0.0:2379}"
  export ETCD_ADVERTISE_CLIENT_URLS="${ETCD_ADVERTISE_CLIENT_URLS:-http://localhost:2379}"
fi
case " $* " in
  *" --data-dir"[=\ ]* | *" -data-dir"[=\ ]*) ;;
  *) export ETCD_DATA_DIR="${ETCD_DATA_DIR:-/var/lib/kvorum/data}" ;;
esac
run /usr/local/bin/etcd "$@"
