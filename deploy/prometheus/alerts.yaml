# What Prometheus should tell of Convoy: `severity: page` now, `ticket` in working hours. `next` is the
# command to run first, on any node. The name of the scrape job begins with `convoy`; each cluster has
# a job of its own.

groups:
  - name: convoy
    rules:
      - alert: ConvoyNodeDown
        expr: up{job=~"convoy.*"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The node is down or cut off. Others lead in its place, if a majority is left.
          next: mtactl cluster status

      - alert: ConvoyNotWatched
        expr: absent(up{job=~"convoy.*"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Prometheus knows of no node
          description: >-
            All nodes are gone, or Prometheus does not find them. All other alerts are silent meanwhile.
          next: mtactl cluster status

      - alert: ConvoyNoNodeToSpare
        expr: min by (job) (convoy_group_spare_nodes) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} cannot lose another node"
          description: >-
            Some group has no in-sync replica beyond a majority. With one node less, its mail is neither
            taken nor sent. Stop no node; bring back the one that is missing, or replace it.
          next: mtactl cluster status

      - alert: ConvoyNoLeader
        expr: max by (job, group) (convoy_group_has_leader) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.group }} of {{ $labels.job }} has no leader"
          description: >-
            What a partition (p0, p1, …) holds waits, and without any that has a leader no mail is
            taken. A majority of its replicas has to reach each other.
          next: mtactl cluster status

      - alert: ConvoyTakesNoMail
        expr: convoy_unready{reason!~"draining|stopping"} == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} takes no mail: {{ $labels.reason }}"
          description: Clients are told to come back later, or go to other nodes.
          next: mtactl status

      - alert: ConvoyDiskNearlyFull
        expr: convoy_store_free_bytes < 0.1 * convoy_store_size_bytes
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize1024 }}B are free for the store of {{ $labels.instance }}"
          description: >-
            A node takes no mail when less than min-free-space is left. The queue may have grown, or
            old accounting and log files fill the disk.
          next: mtactl show topqueues

      - alert: ConvoyFileDamaged
        expr: convoy_damaged_files{state="repairing"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is damaged and not repaired yet"
          description: >-
            The node is getting a good copy, and the cluster has one copy less until then. Stop no other
            node; bring back any that is down.
          next: mtactl status

      - alert: ConvoyDataLost
        expr: convoy_damaged_files{state="lost"} == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is damaged and cannot be repaired"
          description: No good copy exists. The log of the node says what is lost. Check the disk.
          next: mtactl status

      - alert: ConvoyFileRepaired
        expr: convoy_damaged_files{state="repaired"} == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} was damaged and is repaired"
          description: Nothing is lost, but the disk may be failing. Check it and the kernel log.
          next: mtactl status

      - alert: ConvoyDescriptorsShort
        expr: |
          sum by (job, instance) (increase(convoy_descriptor_shortages_total[10m])) > 0
          or on (job, instance)
            (process_open_fds{job=~"convoy.*"} > 0.9 * process_max_fds{job=~"convoy.*"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is short of file descriptors"
          description: >-
            Clients get 421 and deliveries wait, so that the store keeps its reserve. Raise the limit on
            open files (LimitNOFILE= under systemd) and restart the node.
          next: mtactl --local status

      - alert: ConvoySendsNothing
        expr: |
          delta(convoy_queue_recipients[30m]) > 100
          unless on (job, instance)
            increase(convoy_delivered_recipients_total[30m])
            + increase(convoy_deferred_recipients_total[30m])
            + on (job, instance) sum by (job, instance) (increase(convoy_bounced_recipients_total[30m]))
            > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has sent nothing for half an hour"
          description: >-
            Its queue grows, and no server has answered for any recipient: the way out is closed, names
            are not resolved, or everything is paused. mtactl why DOMAIN tells what a queue waits for.
          next: mtactl show topqueues

      - alert: ConvoyMailLate
        expr: |
          histogram_quantile(0.9, sum by (job, le) (rate(convoy_delivery_seconds_bucket[30m]))) > 3600
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "A tenth of the mail of {{ $labels.job }} takes over {{ $value | humanizeDuration }}"
          description: >-
            Limits are too low for what comes in, or large receivers defer mail. mtactl why DOMAIN tells
            which it is.
          next: mtactl show topqueues

      - alert: ConvoyBackoffLasts
        expr: |
          sum by (job) (convoy_queue_held_recipients{by="backoff"})
          > 0.1 * sum by (job) (convoy_queue_recipients)
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} recipients of {{ $labels.job }} wait in queues in back-off mode"
          description: Receivers have had enough of it for hours. Each queue shows what they answered.
          next: mtactl show queues --mode=backoff

      - alert: ConvoyPauseForgotten
        expr: sum by (job) (convoy_queue_held_recipients{by="pause"}) > 0
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} recipients of {{ $labels.job }} wait in queues that are paused"
          description: Somebody has paused them, and their mail bounces when it gets too old.
          next: mtactl show queues --paused

      - alert: ConvoyMailForgotten
        expr: max by (job) (convoy_queue_oldest_seconds) > 7 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "Some mail of {{ $labels.job }} has waited for {{ $value | humanizeDuration }}"
          description: >-
            Mail that cannot be delivered bounces after bounce-after, 4d12h unless it is set. What is older
            is held, waits for its date, or never gets a connection; mtactl show message ID tells which.
          next: mtactl list --older-than 7d

      - record: job:mail_bounced:ratio_rate30m
        expr: |
          sum by (job) (rate(convoy_bounced_recipients_total[30m]))
          / (
            sum by (job) (rate(convoy_bounced_recipients_total[30m]))
            + sum by (job) (rate(convoy_delivered_recipients_total[30m])) > 0
          )
      - alert: ConvoyBouncesJump
        expr: |
          job:mail_bounced:ratio_rate30m > 0.05
          and job:mail_bounced:ratio_rate30m
            > 3 * avg_over_time(job:mail_bounced:ratio_rate30m[1d] offset 1h)
          and sum by (job) (increase(convoy_bounced_recipients_total[30m])) > 100
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the mail of {{ $labels.job }} bounces"
          description: >-
            That is over three times as much as on the day before: a bad list of recipients, or a
            receiver that blocks. Going on costs reputation; mtactl pause job stops a single job.
          next: mtactl acct stats --type b --by category acct-*.csv

      - alert: ConvoySignaturesMissing
        expr: sum by (job) (increase(convoy_dkim_signatures_total{result="missing"}[30m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} sends mail without a DKIM signature that it should have"
          description: There is no key for it. The log says which, and why.
          next: mtactl dkim check DOMAIN

      - alert: ConvoyOutcomeUnknown
        expr: sum by (job) (increase(convoy_unknown_recipients_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | printf "%.0f" }} recipients of {{ $labels.job }} may get a message twice'
          description: >-
            A node ended between the final dot and the record of the answer, and the next leader sends
            these messages again.
          next: mtactl list --unknown

      - alert: ConvoyResultNotRecorded
        expr: sum by (job) (increase(convoy_unrecorded_recipients_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | printf "%.0f" }} recipients of {{ $labels.job }} are held'
          description: >-
            Their results could not be recorded, so they are not sent again until an operator releases
            them. The log names the messages.
          next: mtactl list

      - alert: ConvoyAccountingWaits
        expr: convoy_accounting_failing == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Accounting rows of {{ $labels.instance }} wait
          description: >-
            The collector cannot be reached, or cannot write its files. No row is lost; they stay in the
            store and fill its disk.
          next: mtactl acct status

      - alert: ConvoyWebhookFails
        expr: convoy_webhook_failing == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The web server for {{ $labels.file }} does not take its records
          description: Batches wait on the disk until it does.
          next: mtactl acct status

      - alert: ConvoyCertificateExpires
        expr: convoy_certificate_days_left < 14
        labels: {severity: ticket}
        annotations:
          summary: Certificate {{ $labels.certificate }} of {{ $labels.instance }} expires soon
          description: >-
            {{ $value | printf "%.0f" }} days are left. When its file has been renewed, mtactl cert reload
            lets all nodes read it.
          next: mtactl cert show

  # A node reports a stall after at most 5 s. With a scrape_interval of 2s this alert fires within 10 s.
  - name: convoy-stalls
    interval: 2s
    rules:
      - alert: ConvoyLogStalled
        # A leader that commits reports 0, which overrules a follower that is cut off.
        expr: min by (job, group) (convoy_group_stalled) == 1
        labels: {severity: page}
        annotations:
          summary: "The log of {{ $labels.group }} of {{ $labels.job }} does not commit"
          description: >-
            The group has no leader, no majority, or pending entries that a majority does not store.
            It accepts no mail and records no results until it commits again.
          next: mtactl cluster status
