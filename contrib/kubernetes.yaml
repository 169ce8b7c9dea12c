# Three servers with TLS, ACLs and encrypted gossip in Kubernetes. docs/containers.md has the commands.
# Set the image to one that your cluster can pull; contrib/Dockerfile makes it.
#
# The key "invitation" of the Secret txconsul-invitation decides what a pod with an empty volume does:
#   the word new-cluster   txconsul-0 founds the cluster, and the others wait
#   an invitation          it joins
#   nothing, or no Secret  it waits
# The others can join only after an invitation has replaced that word. So a lost volume never leads to a second cluster.
# The Secret is not in this file, since applying the file again must not bring the word back.
apiVersion: v1
kind: Service
metadata:
  name: txconsul
  labels: {app: txconsul}
spec:
  # The name has the addresses of all servers, also of those that are not ready: so they find each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: txconsul}
  ports:
    - {name: server, port: 8300}
    - {name: serf, port: 8301}
    - {name: serf-udp, port: 8301, protocol: UDP}
    - {name: https, port: 8501}
    - {name: dns, port: 8600}
    - {name: dns-udp, port: 8600, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: txconsul
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: txconsul}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: txconsul
  labels: {app: txconsul}
spec:
  serviceName: txconsul
  replicas: 3
  # No server is ready before there is a leader, and a leader needs most of them.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: txconsul}
  template:
    metadata:
      labels: {app: txconsul}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        # By default, each start would give the group access to the files with keys and tokens.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: txconsul}
      # A server hands its client agents over before it stops, and exits within 30 s.
      terminationGracePeriodSeconds: 35
      containers:
        - name: txconsul
          image: txconsul:latest
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          command:
            - tini
            - --
            - sh
            - -ec
            - |
              file=/run/invitation/invitation
              while true; do
                case "$POD_NAME:$(cat $file 2>/dev/null)" in
                  txconsul-0:new-cluster) exec txconsul "$@" -secure ;;
                  *:new-cluster | *:) if [ -e /var/lib/txconsul/secure/ca.pem ]; then exec txconsul "$@"; fi ;;
                  *) exec txconsul "$@" -invitation-file=$file ;;
                esac
                echo "Waiting for an invitation in the Secret txconsul-invitation"
                sleep 5
              done
            - sh
          args:
            - agent
            - -server
            - -ui
            # A pod that is replaced keeps its vote. Else the next one could be replaced before it has it again.
            - -hcl=autopilot { min_quorum = 3 }
            - -node=$(POD_NAME)
            - -bind=$(POD_IP)
            # Other pods get HTTPS. Plain HTTP stays on loopback.
            - -client=0.0.0.0
            - -data-dir=/var/lib/txconsul
            - -retry-join=txconsul-0.txconsul
            - -retry-join=txconsul-1.txconsul
            - -retry-join=txconsul-2.txconsul
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: server, containerPort: 8300}
            - {name: serf, containerPort: 8301}
            - {name: serf-udp, containerPort: 8301, protocol: UDP}
            - {name: https, containerPort: 8501}
            - {name: dns, containerPort: 8600}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
          # Fails while this server has no leader, and while it stops.
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            timeoutSeconds: 5
          # A pod may wait for its invitation, or load a large snapshot. So it has a day for its first response.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/txconsul}
            - {name: invitation, mountPath: /run/invitation, readOnly: true}
      volumes:
        - name: invitation
          secret: {secretName: txconsul-invitation, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
