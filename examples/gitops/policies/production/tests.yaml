# With the nodes' labels, a test fails if a filter's selector misses them.
tests:
- name: SSDP is closed
  packet: ip src=192.0.2.7 / udp dport=1900
  nodeLabels: {role: edge}
  expect: {verdict: Drop}
- name: a partner can send logs
  packet: ip src=198.51.100.7 / udp dport=514
  nodeLabels: {role: edge}
  expect: {verdict: Pass}
- name: others cannot send logs
  packet: ip src=192.0.2.7 / udp dport=514
  nodeLabels: {role: edge}
  expect: {verdict: Drop}
