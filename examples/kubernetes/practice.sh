# Shell functions for docs/operating/kubernetes.md. They stand in for kubeadm and the kubelets of three machines.
# Member N listens on 127.0.0.1N. All files are in the working directory. Use: source practice.sh

cluster=cp1=https://127.0.0.11:2380,cp2=https://127.0.0.12:2380,cp3=https://127.0.0.13:2380
export ETCDCTL_ENDPOINTS=https://127.0.0.11:2379,https://127.0.0.12:2379,https://127.0.0.13:2379
export ETCDCTL_CACERT=pki/ca.crt ETCDCTL_CERT=pki/client.crt ETCDCTL_KEY=pki/client.key
export KUBECONFIG=$PWD/admin.conf
declare -gA pids
mkdir -p pki

# retry COMMAND: retry a command until it succeeds, for at most two minutes.
retry() {
  local output deadline=$((SECONDS + 120))
  until output=$("$@" 2>&1); do
    if ((SECONDS > deadline)); then
      echo "failed: $*: $output" >&2
      return 1
    fi
    sleep 0.5
  done
}

# make_ca NAME: write pki/NAME.crt and its key. As with kubeadm, every CA has the same subject.
make_ca() {
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd-ca -keyout "pki/$1.key" -out "pki/$1.crt" 2>>openssl.log
}

# issue CA NAME: write pki/NAME.crt and its key, for a member (cp1, cp2, cp3) or for the client.
issue() {
  local extensions=extendedKeyUsage=clientAuth
  [[ $2 == cp? ]] && extensions+=$',serverAuth\n'"subjectAltName=DNS:$2,IP:127.0.0.1,IP:127.0.0.1${2#cp}"
  openssl req -newkey rsa:2048 -nodes -subj "/CN=$2" -keyout "pki/$2.key" 2>>openssl.log |
    openssl x509 -req -CA "pki/$1.crt" -CAkey "pki/$1.key" -CAcreateserial -extfile <(echo "$extensions") \
      -out "pki/$2.crt" 2>>openssl.log
}

# start PROGRAM MEMBER [FLAG...]: run etcd or kvorum with the flags of kubeadm's manifest.
start() {
  local program=$1 name=$2 host=127.0.0.1${2#cp}
  shift 2
  "$program" --name="$name" --data-dir="$name" --initial-cluster="$cluster" \
    --listen-client-urls="https://$host:2379" --advertise-client-urls="https://$host:2379" \
    --listen-peer-urls="https://$host:2380" --initial-advertise-peer-urls="https://$host:2380" \
    --listen-metrics-urls="http://$host:2381" \
    --cert-file="pki/$name.crt" --key-file="pki/$name.key" \
    --client-cert-auth=true --trusted-ca-file=pki/ca.crt \
    --peer-cert-file="pki/$name.crt" --peer-key-file="pki/$name.key" \
    --peer-client-cert-auth=true --peer-trusted-ca-file=pki/ca.crt \
    --feature-gates=InitialCorruptCheck=true --snapshot-count=10000 --watch-progress-notify-interval=5s \
    "$@" >>"$name.log" 2>&1 &
  pids[$name]=$!
}

# ready MEMBER...: wait for the readiness probe of each member.
ready() {
  local name
  for name; do retry curl -fsS --max-time 5 "http://127.0.0.1${name#cp}:2381/readyz" || return; done
}

# stop NAME...: stop members, the apiserver or the writer.
stop() {
  local name
  for name; do
    kill "${pids[$name]}"
    wait "${pids[$name]}" || true
  done
}

# id_of ADDRESS: print the ID of the member with this address.
id_of() {
  etcdctl member list | grep "$1" | cut -d, -f1
}

# restore MEMBER BUMP: replace the files of a stopped member with those of backup.db.
restore() {
  etcdutl snapshot restore backup.db --data-dir=restored --name="$1" --initial-cluster="$cluster" \
    --initial-advertise-peer-urls="https://127.0.0.1${1#cp}:2380" \
    --bump-revision="$2" --mark-compacted >>restore.log 2>&1 &&
    rm -r "$1/member" && mv restored/member "$1/member"
}

# start_apiserver [FLAG...]: run kube-apiserver, and wait until it is ready.
start_apiserver() {
  if [ ! -e admin.conf ]; then
    local token
    token=$(openssl rand -hex 16)
    (umask 077 && echo "$token,admin,1,system:masters" >pki/tokens.csv)
    openssl genrsa -out pki/sa.key 2048 2>>openssl.log
    kubectl config set-cluster practice --server=https://127.0.0.1:6443 --certificate-authority=pki/apiserver.crt
    kubectl config set-credentials admin --token="$token"
    kubectl config set-context practice --cluster=practice --user=admin
    kubectl config use-context practice
  fi >/dev/null
  kube-apiserver --etcd-servers="$ETCDCTL_ENDPOINTS" \
    --etcd-cafile=pki/ca.crt --etcd-certfile=pki/client.crt --etcd-keyfile=pki/client.key \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port=6443 --endpoint-reconciler-type=none \
    --cert-dir=pki --token-auth-file=pki/tokens.csv --authorization-mode=RBAC \
    --service-account-issuer=practice --service-account-key-file=pki/sa.key \
    --service-account-signing-key-file=pki/sa.key "$@" >>apiserver.log 2>&1 &
  pids[apiserver]=$!
  retry kubectl get --raw /readyz
}

# start_writer: create ConfigMaps without end, and list the acknowledged ones in the file `written`.
start_writer() {
  (
    trap exit TERM # after the present request
    while sleep 0.1; do
      kubectl create configmap "at-$(date +%s%N)" --from-literal=colour=green -o name --request-timeout=10s
    done >>written 2>>writer.log
  ) &
  pids[writer]=$!
}

# count_lost: compare the acknowledged ConfigMaps with those that the API server and each member have.
count_lost() {
  local acknowledged endpoint lost
  acknowledged=$(sort written)
  lost=$(
    comm -23 <(echo "$acknowledged") <(kubectl get configmaps -o name | sort)
    for endpoint in ${ETCDCTL_ENDPOINTS//,/ }; do
      ETCDCTL_ENDPOINTS=$endpoint etcdctl get --prefix --keys-only /registry/configmaps/default/ |
        sed 's|.*/|configmap/|' | sort | comm -23 <(echo "$acknowledged") -
    done
  )
  echo "$(wc -w <<<"$acknowledged") written, $(sort -u <<<"$lost" | wc -w) lost"
}
