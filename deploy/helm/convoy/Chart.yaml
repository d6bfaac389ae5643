apiVersion: v2
name: convoy
description: A clustered mail transfer agent that replicates its queue
type: application
version: 0.7.0
appVersion: "0.7.0"
keywords: [smtp, mta, email]
