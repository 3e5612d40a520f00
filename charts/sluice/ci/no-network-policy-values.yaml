# NetworkPolicies are managed outside the chart.
networkPolicy: {enabled: false}
