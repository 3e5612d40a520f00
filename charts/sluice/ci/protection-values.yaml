# Settings for DDoS protection: a sampling budget, sFlow in both directions, and a webhook whose URL is in a Secret.
fleet:
  sampling: {maxSamplesPerSecond: 500, maxFleetSamplesPerSecond: 1000000}
  sflow:
    collectors: ["192.0.2.9:6343", "[2001:db8::9]:6343"]
    listen: "[::]:6343"
    senders: [192.0.2.0/28, "2001:db8:1::/64"]
  notifications:
    webhooks: [{urlFromEnv: SLACK_WEBHOOK, format: Slack}]
operator:
  extraEnv: [{name: SLACK_WEBHOOK, valueFrom: {secretKeyRef: {name: slack, key: url}}}]
