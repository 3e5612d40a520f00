apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "sluice.fullname" $ }}-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "sluice.operatorClusterRole" . }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
rules:
# Read the policies.
- apiGroups: [sluice.dev]
  resources: [xdpfilters, xdploadbalancers, xdpaddresssets, xdpprotections, xdpbgppeers, xdpaddresspools]
  verbs: [list, watch]
# The operator generates an XdpLoadBalancer for each Service that it serves.
- apiGroups: [sluice.dev]
  resources: [xdploadbalancers]
  verbs: [create, update, delete]
# The policies' status, by server-side apply.
- apiGroups: [sluice.dev]
  resources: [xdpfilters/status, xdploadbalancers/status, xdpaddresssets/status, xdpprotections/status, xdpbgppeers/status, xdpaddresspools/status, xdpmitigations/status, xdpnodes/status]
  verbs: [patch]
# An XdpNode is made when a node's agent first reports (apply needs create too), and goes with the node. A replica that
# comes to decide reads what is written of all nodes, and writes what is true no more.
- apiGroups: [sluice.dev]
  resources: [xdpnodes]
  verbs: [list, create, patch, delete]
# The operator creates an XdpMitigation for each flood by server-side apply, and watches it for the approval annotation.
- apiGroups: [sluice.dev]
  resources: [xdpmitigations]
  verbs: [list, watch, create, patch, delete]
# Events: what came about on nodes and with policies. A series is patched.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Labels of nodes, for nodeSelector; metadata only.
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, watch]
{{- if .Values.agent.readinessTaint }}
# The taint sluice.dev/agent-not-ready, which only the operator can tell when to take off.
- apiGroups: [""]
  resources: [nodes]
  verbs: [patch]
{{- end }}
# Services of type LoadBalancer, and the addresses of all others, which no XdpLoadBalancer may take.
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
# Publish a Service's address and its condition.
- apiGroups: [""]
  resources: [services/status]
  verbs: [patch]
# The nodes that run a Service's endpoints, and the API server's addresses for the failsafe.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
# The addresses of pods, which no XdpLoadBalancer may take, and the labels by which pools select namespaces.
- apiGroups: [""]
  resources: [pods, namespaces]
  verbs: [list, watch]
# An agent's token, reviewed once before it gets its certificate; the token of a user of the CLI.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# What a user of the CLI may see.
- apiGroups: [authorization.k8s.io]
  resources: [subjectaccessreviews]
  verbs: [create]
# The cluster's public client CA in kube-system, to verify CLI users who have a client certificate. Cilium's XDP settings.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [extension-apiserver-authentication, cilium-config]
  verbs: [get]
# Calico's XDP setting. A Calico with native CRDs has only the second group.
- apiGroups: [crd.projectcalico.org]
  resources: [felixconfigurations]
  resourceNames: [default]
  verbs: [get]
- apiGroups: [projectcalico.org]
  resources: [felixconfigurations]
  resourceNames: [default]
  verbs: [get]
# The pod networks of Calico and Cilium, for allowCluster.
- {apiGroups: [crd.projectcalico.org], resources: [ippools], verbs: [list]}
- {apiGroups: [projectcalico.org], resources: [ippools], verbs: [list]}
- {apiGroups: [cilium.io], resources: [ciliumpodippools], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-only-operator
  labels: {{- include "sluice.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "sluice.operatorClusterRole" . }}}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-operator, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-state
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
rules:
# The CA and the checkpoint, whose parts have random names.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, delete]
# Publish the CA's certificate by server-side apply.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [sluice-ca]
  verbs: [get, create, patch]
# Only the holder of this Lease writes to the API server.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [sluice-operator]
  verbs: [get, update]
# RBAC cannot limit a create request to a name.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-state
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "sluice.fullname" $ }}-operator-state}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-operator, namespace: {{ .Release.Namespace }}}
{{- range .Values.addressSets.configMapNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-lists
  namespace: {{ . }}
  labels: {{- include "sluice.labels" $ | nindent 4 }}
rules:
# Lists that XdpAddressSets name: only those that are named are watched.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "sluice.fullname" $ }}-operator-lists
  namespace: {{ . }}
  labels: {{- include "sluice.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "sluice.fullname" $ }}-operator-lists}
subjects:
- {kind: ServiceAccount, name: {{ include "sluice.fullname" $ }}-operator, namespace: {{ $.Release.Namespace }}}
{{- end }}
