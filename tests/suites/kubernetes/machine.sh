#!/usr/bin/env bash
# Starts Kubernetes with one machine, and then runs a command. `run` starts this script as the first process of new namespaces.
#
#   machine.sh FOLDER CGROUP CNI_FOLDER COMMAND...
#
# There is no kube-proxy, because the manifest has only a headless Service. Nothing enforces a NetworkPolicy.
set -euo pipefail
if (($$ != 1)); then
    echo "this script would change your mounts and your network; use tests/suites/kubernetes/run" >&2
    exit 2
fi
work=$1 cgroup=$2 plugins=$3
shift 3
address=10.88.0.1
# The kubelet and its plugins write to fixed paths below these folders. A tmpfs keeps these files off the host. It also keeps
# flushes fast while other processes use the disk.
for folder in /run /var/lib /var/log; do mount -t tmpfs tmpfs "$folder"; done
cd /run

# start PROGRAM ARGUMENT...: runs a program in the background.
start() {
    "$@" >"$work/logs/$1.log" 2>&1 &
}

# retry COMMAND...: repeats a command until it succeeds, for at most 3 minutes.
retry() {
    local deadline=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then "$@" && return || exit 1; fi
        sleep 1
    done
}

# cover FILE TEXT: replaces the contents of a file, only in this mount namespace.
cover() {
    local copy
    copy=$(mktemp -p /run)
    echo "$2" >"$copy"
    mount --bind "$copy" "$1"
}

prepare_machine() {
    # The kubelet writes these settings, and they would apply to the whole host.
    for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops} kernel/keys/root_max{keys,bytes}; do
        cover "/proc/sys/$setting" 0
    done
    # Five pods request 2.5 cores, so they wouldn't start on a small host. The kubelet counts these folders.
    mount -t tmpfs tmpfs /sys/devices/system/cpu
    mkdir /sys/devices/system/cpu/cpu{0..3}
    if [[ -d /sys/devices/system/node ]]; then mount -t tmpfs tmpfs /sys/devices/system/node; fi

    echo machine >/proc/sys/kernel/hostname
    ip link set lo up
    ip link add pods address 02:00:00:00:00:01 up type bridge
    ip address add "$address/24" dev pods
    # The lock holder that page.py starts runs outside of a pod, but must resolve the names of the Palisade nodes as a pod does.
    cover /etc/resolv.conf "nameserver $address"$'\nsearch cluster.local\noptions ndots:5'
}

start_control_plane() {
    start etcd --data-dir=/var/lib/etcd
    openssl genrsa -out accounts.key 2048 2>/dev/null
    echo secret,admin,admin,system:masters >tokens.csv
    start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --cert-dir=/run/certificates \
        --service-cluster-ip-range=10.96.0.0/24 --token-auth-file=tokens.csv --kubelet-preferred-address-types=InternalIP \
        --service-account-{key,signing-key}-file=accounts.key --service-account-issuer=https://kubernetes.default.svc
    {
        kubectl config set-cluster test --server="https://$address:6443" --insecure-skip-tls-verify
        kubectl config set-credentials admin --token=secret
        kubectl config set-context test --cluster=test --user=admin
        kubectl config use-context test
    } >/dev/null
    retry kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig="$HOME/.kube/config" --leader-elect=false --flex-volume-plugin-dir=/run/volume-plugins
    start kube-scheduler --kubeconfig="$HOME/.kube/config" --leader-elect=false
}

start_dns() {
    # Names are cached for 30 s, as in most clusters. The readiness probe of the manifest must allow for that.
    cat >Corefile <<END
. {
    kubernetes cluster.local {
        kubeconfig $HOME/.kube/config
        ttl 30
    }
    cache 30
}
END
    start coredns
}

start_containerd() {
    mkdir cni
    cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
    {"type": "bridge", "bridge": "pods", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "${address%.*}.0/24"}}
]}
END
    cat >containerd.toml <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/run/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:local"
# An AppArmor profile would stay in the kernel of the host.
disable_apparmor = true
# In a sandbox, even root may be unable to lower this score.
restrict_oom_score_adj = true
cni = {bin_dir = "$plugins", conf_dir = "/run/cni"}
END
    start containerd --config=containerd.toml
    retry ctr version
    for image in "$work"/images/*; do
        tar --create --directory "$image" . | ctr --namespace=k8s.io images import - >/dev/null
    done
}

start_kubelet() {
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupRoot: $cgroup
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /run/volume-plugins
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
END
    start kubelet --config=kubelet.yaml --kubeconfig="$HOME/.kube/config" --node-ip="$address"
    retry kubectl wait --for=condition=Ready node/machine --timeout=0
}

create_volumes() {
    kubectl create -f - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
END
    # Each volume serves only one claim, so a new claim always gets an empty one. docs/operate/kubernetes.md makes 9 claims.
    for number in {1..20}; do
        mkdir -p "/var/lib/volumes/$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  capacity: {storage: 100Gi}
  local: {path: /var/lib/volumes/$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [machine]}]}]}
END
    done | kubectl create -f -
}

prepare_machine
start_control_plane
start_dns
start_containerd
start_kubelet
create_volumes >/dev/null
echo "$(kubelet --version) is ready after $SECONDS s"

mkdir "$work/terminal"
cd "$work/terminal"
"$@" && exit
cp -r /var/log/pods "$work/logs"
kubectl get events --all-namespaces >"$work/logs/events.log"
kubectl get pods,pvc --all-namespaces >&2
exit 1
