# A web server behind a Service of type LoadBalancer, with an address from the nodes' LAN.
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressPool
metadata: {name: lan}
spec:
  addresses: [172.30.0.200-172.30.0.209]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - {name: web, image: "localhost/web:1"}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
