apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# Only the tests and their API server can reach the kubelet.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.0.0.254]
clusterDomain: cluster.local
# These settings are for an emulated CPU.
cpuCFSQuota: false
localStorageCapacityIsolation: false
runtimeRequestTimeout: 10m
