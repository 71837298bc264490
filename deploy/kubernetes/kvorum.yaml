# Three members, each with its own volume. A member has the name of its pod. A pod keeps both when it moves.
# The resources are created in the current namespace. Traffic is not encrypted; tls.yaml adds TLS.
apiVersion: v1
kind: Service
metadata:
  name: kvorum-peers
  labels: {app: kvorum}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: kvorum}
  ports:
    - {name: peer, port: 2380, targetPort: peer}
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: kvorum
  labels: {app: kvorum}
spec:
  selector: {app: kvorum}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
# Every client of the peer port is trusted as a member, so only members may reach it. This needs a network
# plugin that supports policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvorum
  labels: {app: kvorum}
spec:
  podSelector:
    matchLabels: {app: kvorum}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: kvorum}
      ports:
        - {port: peer}
    # Every address may connect as a client. Restrict this to the namespaces or pods that need it.
    - ports:
        - {port: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum
  labels: {app: kvorum}
spec:
  # Two of three members are a quorum.
  minAvailable: 2
  selector:
    matchLabels: {app: kvorum}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
  labels: {app: kvorum}
spec:
  serviceName: kvorum-peers
  replicas: 3
  # The first member is not ready before the second one runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: kvorum}
  template:
    metadata:
      labels: {app: kvorum}
    spec:
      terminationGracePeriodSeconds: 30
      # Members do not use the Kubernetes API.
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each mount opens the data directory to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: kvorum}
      containers:
        - name: kvorum
          image: kvorum:latest
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: PEERS, value: kvorum-peers}
          args:
            - --name=$(POD)
            - --data-dir=/var/lib/kvorum/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).$(PEERS):2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).$(PEERS):2380
            - --initial-cluster=kvorum-0=http://kvorum-0.$(PEERS):2380,kvorum-1=http://kvorum-1.$(PEERS):2380,kvorum-2=http://kvorum-2.$(PEERS):2380
            - --initial-cluster-token=kvorum
            - --initial-cluster-state=new
            # For the probes. The client port responds only after a delay while the member starts.
            - --listen-metrics-urls=http://0.0.0.0:2381
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            # A member opens its database and reads its log before it responds.
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            # Up to half of the limit is the budget for buffers and queues (--memory-budget-bytes).
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvorum}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
