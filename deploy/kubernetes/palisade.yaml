# A Palisade cluster of three nodes, for any namespace. The pods meet the "restricted" Pod Security Standard.
# They need the secret "palisade", with cluster.key and root.json. docs/operate/kubernetes.md shows how to create it.
# Run `palisade init` once by hand. A Job could run again after the volumes were lost, and create a second cluster.

# Gives each pod a DNS name: palisade-0.palisade.NAMESPACE.svc and so on.
apiVersion: v1
kind: Service
metadata:
  name: palisade
  labels: {app.kubernetes.io/name: palisade}
spec:
  clusterIP: None
  # No pod is ready before `palisade init`, which must reach the nodes, as they must reach each other.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: palisade}
  ports:
    - {name: clients, port: 7170}
    - {name: peers, port: 7171}
    - {name: metrics, port: 7172}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: palisade
  labels: {app.kubernetes.io/name: palisade}
spec:
  # Use 3 or 5. Run `palisade admin remove-node` before you lower this number.
  replicas: 3
  serviceName: palisade
  # By default, Kubernetes waits until the first pod is ready. That pod would wait for the other two forever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: palisade}
  template:
    metadata:
      labels: {app.kubernetes.io/name: palisade}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A stop takes up to 9 s: the node transfers its leadership, and closes its client connections gradually if it has many.
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Pods share a machine only if there are fewer machines than pods.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: palisade}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: palisade}
      containers:
        - name: palisade
          image: palisade:0.5.0
          args:
            - serve
            - --name=$(POD)
            # `palisade init` creates the cluster from these pods. Further pods join it, so the list stays the same when you scale.
            - --members=palisade-0=palisade-0.$(DOMAIN):7171,palisade-1=palisade-1.$(DOMAIN):7171,palisade-2=palisade-2.$(DOMAIN):7171
            - --listen=0.0.0.0:7170
            - --advertise=$(POD).$(DOMAIN):7170
            - --peer-listen=0.0.0.0:7171
            - --peer-advertise=$(POD).$(DOMAIN):7171
            - --metrics-listen=0.0.0.0:7172
            # A node must own its data directory, but the volume itself belongs to root.
            - --data-dir=/var/lib/palisade/data
            - --key=/etc/palisade/cluster.key
            # Adds these names to the certificate, so that a browser accepts it through `kubectl port-forward`.
            - --tls-names=localhost,127.0.0.1
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: palisade.$(NAMESPACE).svc
            # Commands such as `kubectl exec palisade-0 -- palisade status` use this context.
            - name: PALISADE_CONTEXT
              value: /etc/palisade/root.json
          ports:
            - {name: clients, containerPort: 7170}
            - {name: peers, containerPort: 7171}
            - {name: metrics, containerPort: 7172}
          # A node gets 5 minutes to load its data.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # This probe also passes without a quorum, because restarting the pod wouldn't restore the quorum.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            # A restarted pod has a new address, but DNS caches can keep the old one for 30 s. If a rolling restart stopped the
            # next pod within that time, two nodes would be unreachable. So the pod reports ready late, although it already
            # serves requests. minReadySeconds isn't enough, because `kubectl drain` ignores it.
            initialDelaySeconds: 40
            periodSeconds: 2
            timeoutSeconds: 2
          # There is no CPU limit, because a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # `kubectl describe pod` then shows why a node has exited.
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/palisade}
            - {name: secret, mountPath: /etc/palisade, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # A node refuses a key that every user can read. 288 is the mode 0440.
        - name: secret
          secret: {secretName: palisade, defaultMode: 288}
        # Only `palisade lock` needs a temporary directory.
        - name: tmp
          emptyDir: {sizeLimit: 16Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# `kubectl drain` stops only one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: palisade
  labels: {app.kubernetes.io/name: palisade}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: palisade}
---
# Only the nodes reach the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: palisade
  labels: {app.kubernetes.io/name: palisade}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: palisade}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7170}, {port: 7172}]
    - ports: [{port: 7171}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: palisade}
