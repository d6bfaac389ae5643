# Values that turn off every optional part of the chart.
replicas: 1
allowSharedMachines: true
fullnameOverride: mta
config: {shared: ""}
disruptionBudget: {enabled: false}
networkPolicy: {enabled: false}
podAnnotations: null
podLabels: null
resources: null
startupProbe: null
