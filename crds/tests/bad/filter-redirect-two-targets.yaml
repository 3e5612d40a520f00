# expect: a redirect needs one target: write either interface or socket
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-redirect-two-targets
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Redirect
    redirect: {interface: eth1, socket: dns}
