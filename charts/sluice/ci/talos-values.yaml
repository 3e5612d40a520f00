# Talos has no SSH, so the failsafe protects its API (apid and trustd) instead. The list replaces the default one.
fleet:
  failsafe:
    ports:
    - {port: 50000, protocol: 6}
    - {port: 50001, protocol: 6}
    - {port: 10250, protocol: 6}
    - {port: 9443, protocol: 6}
    - {port: 6443, protocol: 6}
    - {port: 2379, protocol: 6}
    - {port: 2380, protocol: 6}
