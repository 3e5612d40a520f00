# CRDs that are installed separately, and PodMonitors.
crds: {install: false}
podMonitor: {enabled: true}
