# With the nodes' labels, a test fails if a filter's selector misses them.
tests:
- name: SSDP is only counted
  packet: ip src=192.0.2.7 / udp dport=1900
  nodeLabels: {role: edge}
  expect: {verdict: Pass}
- name: chargen is closed
  packet: ip src=192.0.2.7 / udp dport=19
  nodeLabels: {role: edge}
  expect: {verdict: Drop}
- name: a partner can send metrics
  packet: ip src=198.51.100.7 / udp dport=8125
  nodeLabels: {role: edge}
  expect: {verdict: Pass}
