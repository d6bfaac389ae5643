# Prometheus alerts for Convoy. `severity: page` needs immediate action; `ticket` can wait for
# working hours. The annotation `next` is the first command to run, on any node, and `runbook` is a
# page in Convoy's source tree.
#
# A target is a Convoy node if the name of its job begins with `convoy`, or if it has the label
# app_kubernetes_io_name="convoy", as in the usual job `kubernetes-pods`. The nodes with the same
# `job` and `namespace` are one cluster.

groups:
  - name: convoy
    rules:
      - alert: ConvoyNodeDown
        expr: (up{job=~"convoy.*"} or up{app_kubernetes_io_name="convoy"}) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: >-
            The node is down or unreachable. Its groups fail over to other nodes if a majority
            remains.
          next: mtactl cluster status
          runbook: docs/runbooks/node-down.md

      - alert: ConvoyNotWatched
        expr: absent(up{job=~"convoy.*"} or up{app_kubernetes_io_name="convoy"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no Convoy targets"
          description: >-
            All nodes are gone, or service discovery does not find them. No other Convoy alert can
            fire.
          next: mtactl cluster status

      - alert: ConvoyNoNodeToSpare
        expr: min by (job, namespace) (convoy_group_spare_nodes) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ or $labels.namespace $labels.job }} cannot tolerate another node failure"
          description: >-
            A group has only as many in-sync replicas as it needs for a majority. If another node
            fails, the group can neither accept nor deliver mail. Do not stop any node; restore or
            replace the missing one.
          next: mtactl cluster status
          runbook: docs/runbooks/node-down.md

      - alert: ConvoyNoLeader
        expr: max by (job, namespace, group) (convoy_group_has_leader) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.group }} of {{ or $labels.namespace $labels.job }} has no leader"
          description: >-
            A partition (p0, p1, …) without a leader delivers no mail. If no partition has a leader,
            the cluster accepts no mail. A majority of the group's replicas must be able to reach
            each other.
          next: mtactl cluster status
          runbook: docs/runbooks/node-down.md

      - alert: ConvoyTakesNoMail
        expr: convoy_unready{reason!~"draining|stopping"} == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not accepting mail: {{ $labels.reason }}"
          description: Clients get a temporary error, or are routed to other nodes.
          next: mtactl status

      - alert: ConvoyAddressWithoutOwner
        # A node that sees the owners reports 0, which overrules a node that is cut off. Both states
        # count, because a failing floating-address-command makes an address alternate between them.
        expr: >-
          min by (job, namespace)
          (sum without (state) (convoy_floating_addresses{state=~"unowned|moving"})) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "No node of {{ or $labels.namespace $labels.job }} has {{ $value }} of its floating addresses"
          description: >-
            Mail that needs these source addresses waits, and clients cannot connect to them. The
            list of addresses gives the reason.
          next: mtactl address list

      - alert: ConvoyDiskNearlyFull
        # The second line is for nodes of releases before 0.3.0.
        expr: >-
          (convoy_disk_used_ratio and convoy_disk_space_low == 1)
          or (1 - convoy_store_free_bytes / convoy_store_size_bytes > 0.9 unless convoy_disk_space_low)
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full, and space is short"
          description: >-
            A node stops accepting mail when only its reserve is free. The status says what takes
            the space, and how to free it.
          next: mtactl cluster status
          runbook: docs/runbooks/disk-fills.md

      # The limits are those of the warning in `mtactl top` and the console.
      - alert: ConvoyDiskFullSoon
        expr: |
          convoy_store_full_in_seconds <= 600
          or (
            convoy_store_full_in_seconds <= 86400
            and convoy_store_usable_bytes < 0.1 * convoy_store_size_bytes
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          description: >-
            At the recent rate, clients will then get 452. Submit less mail, resume or delete the
            largest queues, or free or add disk space.
          next: mtactl cluster status
          runbook: docs/runbooks/disk-fills.md

      - alert: ConvoyDiskFilling
        expr: convoy_store_full_in_seconds <= 6 * 3600
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          description: >-
            The free space has been shrinking for half an hour. Check whether mail arrives faster
            than it leaves, or another program is filling the disk.
          next: mtactl show topqueues
          runbook: docs/runbooks/disk-fills.md

      - alert: ConvoyClockWrong
        expr: convoy_clock_offset_seconds and ignoring (state) convoy_clock_state{state=~"wrong|jumped"} == 1
        labels: {severity: ticket}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          description: >-
            The node does not use this clock for now. A single node accepts a clock that has jumped
            after the time that the status shows, and may then expire mail and delete old files.
            Correct the clock, and run an NTP client.
          next: mtactl cluster status

      - alert: ConvoyClockUnconfirmed
        expr: convoy_clock_state{state="unconfirmed"} == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "No majority confirms the clock of {{ $labels.instance }}"
          description: >-
            Too few nodes answer, or their clocks disagree, so a wrong clock cannot be corrected.
            A node that has just started neither accepts nor sends mail until a majority agrees.
            Bring all nodes up, and run an NTP client on every machine.
          next: mtactl doctor

      - alert: ConvoyNodeSlow
        expr: convoy_impaired{cause="slow"} == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is much slower than the other nodes"
          description: >-
            The node has given up its leaderships, so the others do its work. Check its CPU limit,
            its disk, and the other programs on the machine.
          next: mtactl cluster status

      - alert: ConvoyFileDamaged
        expr: convoy_damaged_files{state="repairing"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is damaged and not repaired yet"
          description: >-
            The node is fetching an intact copy. Until it finishes, the cluster has one replica
            fewer. Do not stop any other node, and restore any node that is down.
          next: mtactl status

      - alert: ConvoyDataLost
        expr: convoy_damaged_files{state="lost"} == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is damaged and cannot be repaired"
          description: No intact copy exists. The node's log says what was lost. Check the disk.
          next: mtactl status

      - alert: ConvoyFileRepaired
        expr: convoy_damaged_files{state="repaired"} == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} was damaged and has been repaired"
          description: >-
            No data was lost, but the disk may be failing. Check the disk and the kernel log.
          next: mtactl status

      - alert: ConvoyDescriptorsShort
        expr: |
          sum by (job, instance) (increase(convoy_descriptor_shortages_total[10m])) > 0
          or on (job, instance)
            (process_open_fds > 0.9 * process_max_fds and on (job, instance) convoy_info)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is short of file descriptors"
          description: >-
            To keep descriptors in reserve for the store, the node replies 421 to clients and delays
            deliveries. Raise the limit on open files (LimitNOFILE= under systemd) and restart the
            node.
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
            The node's queue is growing, but no recipient has been delivered, deferred or bounced.
            Outbound connections may be blocked, DNS may be failing, or all queues may be paused.
            mtactl why DOMAIN shows why a queue is waiting.
          next: mtactl show topqueues
          runbook: docs/runbooks/missing-mail.md

      - alert: ConvoyMailLate
        expr: |
          histogram_quantile(
            0.9, sum by (job, namespace, le) (rate(convoy_delivery_seconds_bucket[30m]))
          ) > 3600
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "10% of deliveries in {{ or $labels.namespace $labels.job }} take over {{ $value | humanizeDuration }}"
          description: >-
            The limits are too low for the incoming volume, or large receivers are deferring mail.
            mtactl why DOMAIN shows the cause.
          next: mtactl show topqueues
          runbook: docs/runbooks/missing-mail.md

      - record: provider:mail_delivered:increase15m
        expr: |
          sum by (job, namespace, provider)
            (increase(convoy_provider_delivered_recipients_total{provider!="other"}[15m]))
      - record: provider:mail_deferred:increase15m
        expr: |
          sum by (job, namespace, provider)
            (increase(convoy_provider_deferred_recipients_total{provider!="other"}[15m]))
      - alert: ConvoyProviderDefers
        expr: |
          provider:mail_deferred:increase15m
          / (provider:mail_deferred:increase15m + provider:mail_delivered:increase15m) > 0.2
          and provider:mail_deferred:increase15m > 100
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.provider }} defers {{ $value | humanizePercentage }} of attempts"
          description: >-
            The provider may be throttling this sender. The dashboard shows which virtual MTAs and
            tenants are affected, and the queue's events show the SMTP replies.
          next: mtactl why DOMAIN
          runbook: docs/runbooks/provider-defers.md

      # The next three alerts use the state of a queue, as `mtactl why`, `top` and the console do.
      # Adaptive shaping leaves few attempts to defer, so the alert above misses a lasting limit.
      - alert: ConvoyProviderThrottles
        expr: |
          sum by (job, namespace, provider) (convoy_provider_queue_recipients) > 100
          and on (job, namespace, provider) convoy_provider_queue_trouble{reason=~"blocked|throttled"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.provider }} throttles or blocks mail, and {{ $value }} recipients wait"
          description: >-
            The provider accepts nothing, or the rate that it accepts needs more than an hour for
            the queued mail.
          next: mtactl why DOMAIN
          runbook: docs/runbooks/provider-defers.md

      - alert: ConvoyMailWillExpire
        expr: max by (job, namespace, provider, vmta) (convoy_provider_queue_expiring_recipients) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "About {{ $value }} recipients in {{ $labels.provider }}/{{ $labels.vmta }} will expire"
          description: At the rate that binds, they will bounce before their next attempt.
          next: mtactl why DOMAIN
          runbook: docs/runbooks/provider-defers.md

      - alert: ConvoyProviderTakesNoMail
        # The part after `or` is for clusters of releases before 0.3.0.
        expr: |
          sum by (job, namespace, provider) (convoy_provider_queue_recipients) > 1000
          and on (job, namespace, provider) (
            convoy_provider_queue_trouble{reason=~"unreachable|no_source|stalled"}
            or (
              max by (job, namespace, provider) (convoy_provider_queue_oldest_seconds) > 1800
              unless provider:mail_delivered:increase15m > 0
              unless on (job, namespace) convoy_provider_queue_waiting_recipients
            )
          )
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} recipients wait for {{ $labels.provider }}, and a queue delivers none"
          description: >-
            The provider is unreachable, refuses connections or defers all mail, or all source
            addresses of the queue are disabled.
          next: mtactl why DOMAIN
          runbook: docs/runbooks/missing-mail.md

      # An hourly quota blocks for up to an hour, and a block cannot end while no mail is queued.
      - alert: ConvoyProviderBlocks
        expr: |
          max by (job, namespace, provider, scope) (convoy_shaping_blocked_seconds) > 5400
          and on (job, namespace, provider) convoy_provider_queue_recipients > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.provider }} has blocked a {{ $labels.scope }} for {{ $value | humanizeDuration }}"
          description: >-
            The provider throttles every attempt of that address or domain, so adaptive shaping
            sends only single probes. The mail waits, and bounces when it expires.
          next: mtactl show shaping
          runbook: docs/runbooks/provider-defers.md

      - alert: ConvoyBackoffLasts
        expr: |
          sum by (job, namespace) (convoy_queue_held_recipients{by="backoff"})
          > 0.1 * sum by (job, namespace) (convoy_queue_recipients)
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} recipients of {{ or $labels.namespace $labels.job }} are in queues in back-off mode"
          description: >-
            More than 10% of the queued recipients have been in back-off mode for two hours. Each
            queue shows the SMTP reply that caused it.
          next: mtactl show queues --mode=backoff

      - alert: ConvoyPauseForgotten
        expr: sum by (job, namespace) (convoy_queue_held_recipients{by="pause"}) > 0
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} recipients of {{ or $labels.namespace $labels.job }} are in paused queues"
          description: Paused queues have held mail for a day. The mail bounces when it expires.
          next: mtactl show queues --paused

      - alert: ConvoyRefusalWave
        expr: >-
          count by (job, namespace) (
            convoy_finding_start_time_seconds{name="RefusalWave"} or convoy_dependency_down{dependency="host"} == 1
          ) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ or $labels.namespace $labels.job }} holds mail that has started to fail"
          description: >-
            A receiver, a sender domain, a source address or a node fails. Its mail leaves elsewhere or
            waits, and bounces when the hold expires.
          next: mtactl wave list

      - alert: ConvoyCircuitBreakerPaused
        expr: max by (job, namespace) (convoy_circuit_breakers_tripped{action="pause"}) > 0
        labels: {severity: page}
        annotations:
          summary: "Circuit breakers have paused {{ $value }} job(s) or tenant(s) of {{ or $labels.namespace $labels.job }}"
          description: >-
            Too much of their mail bounced, was blocked or drew complaints. The rest waits until an
            operator resumes or deletes it.
          next: mtactl show pauses

      - alert: ConvoyCircuitBreakerWarns
        expr: max by (job, namespace) (convoy_circuit_breakers_tripped{action="notify"}) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Circuit breakers report {{ $value }} job(s) or tenant(s) of {{ or $labels.namespace $labels.job }}"
          description: >-
            Too much of their mail bounces, is blocked or draws complaints, and it is still being
            sent. Continuing to send harms your reputation.
          next: mtactl show actions --automatic

      - alert: ConvoySenderUnusual
        expr: max by (job, namespace, kind, sender) (convoy_sender_unusual) == 1
        labels: {severity: ticket}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.sender }} submits far more mail than usual"
          description: >-
            This is a new campaign, or spam with stolen credentials. Spam gets the source addresses
            blocked, so look at the mail.
          next: mtactl show senders
          runbook: docs/runbooks/account-sends-spam.md

      - alert: ConvoySenderFloods
        expr: |
          max by (job, namespace, kind, sender)
            (convoy_sender_recipients_last_minute and convoy_sender_unusual == 1) >= 200
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.sender }} keeps submitting {{ $value }} recipients a minute"
          description: >-
            That is far more than usual. Unless it is an expected campaign, stop the sender before
            the source addresses are blocked.
          next: mtactl show senders
          runbook: docs/runbooks/account-sends-spam.md

      - alert: ConvoySourceBlocklisted
        expr: max by (job, namespace, address, blocklist) (convoy_source_blocklisted) == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.address }} is listed by {{ $labels.blocklist }}"
          description: >-
            Receivers that use the list reject mail from this address. Stop the mail that has
            caused the listing, and then ask the list for its removal.
          next: mtactl check sources --blocklist ZONE
          runbook: docs/runbooks/account-sends-spam.md

      - alert: ConvoyBlocklistUnanswered
        expr: max by (job, namespace, blocklist) (convoy_blocklist_addresses{result="unknown"}) > 0
        for: 3h
        labels: {severity: ticket}
        annotations:
          summary: "The blocklist {{ $labels.blocklist }} cannot be checked"
          description: >-
            The list refuses the queries or does not answer, so a listing would go unnoticed. Large
            lists refuse public resolvers.
          next: mtactl check sources --blocklist ZONE

      - alert: ConvoyCannotConnect
        expr: convoy_dependency_down{dependency=~"uplink|route"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot connect to mail servers"
          description: >-
            The status names the port and the address family, and says whether other nodes send the
            mail instead. Check the node's firewall and routes.
          next: mtactl cluster status

      - alert: ConvoyResolverDown
        expr: convoy_dependency_down{dependency="resolver"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot resolve names"
          description: >-
            The node's name servers do not answer. The status names them, and says whether other
            nodes send the mail instead.
          next: mtactl cluster status

      - alert: ConvoySmartHostDown
        expr: convoy_dependency_down{dependency="smart_host"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot open a session with the smart host"
          description: >-
            The mail for the hosts in <domain *> waits. The status has the error.
          next: mtactl cluster status

      - alert: ConvoyFilterDown
        expr: convoy_dependency_down{dependency=~"filter|optional_filter"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot use a content filter"
          description: >-
            The status names the filter. Depending on its on-failure setting, mail is deferred, held
            or accepted unscanned on this node.
          next: mtactl cluster status

      - alert: ConvoySealingKeyMissing
        expr: convoy_dependency_down{dependency="sealing_key"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot open a DKIM key"
          description: >-
            Only nodes with the sealing key can send that mail. Give all nodes the same
            sealing-key-file, and run mtactl reload.
          next: mtactl cluster status

      - alert: ConvoyContentFilterFails
        expr: >-
          sum by (job, namespace, filter)
          (rate(convoy_content_filter_verdicts_total{verdict=~"unavailable|invalid|busy"}[5m])) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "Content filter {{ $labels.filter }} of {{ or $labels.namespace $labels.job }} fails"
          description: >-
            The filter is unavailable, is overloaded or gives invalid answers. Depending on its
            on-failure setting, mail is deferred, held or accepted unscanned. The log has the cause.
          next: mtactl config show

      - alert: ConvoyMailForgotten
        expr: max by (job, namespace) (convoy_queue_oldest_seconds) > 7 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The oldest mail in {{ or $labels.namespace $labels.job }} has been queued for {{ $value | humanizeDuration }}"
          description: >-
            Undeliverable mail bounces after bounce-after (default 4d12h). Older mail is held, is
            scheduled for a later date, or never gets a connection. mtactl show message ID shows the
            cause.
          next: mtactl list --older-than 7d
          runbook: docs/runbooks/missing-mail.md

      - record: job:mail_bounced:ratio_rate30m
        expr: |
          sum by (job, namespace) (rate(convoy_bounced_recipients_total[30m]))
          / (
            sum by (job, namespace) (rate(convoy_bounced_recipients_total[30m]))
            + sum by (job, namespace) (rate(convoy_delivered_recipients_total[30m])) > 0
          )
      - alert: ConvoyBouncesJump
        # The last line requires a past: a new cluster's few test messages give no average.
        expr: |
          job:mail_bounced:ratio_rate30m > 0.05
          and job:mail_bounced:ratio_rate30m
            > 3 * avg_over_time(job:mail_bounced:ratio_rate30m[1d] offset 1h)
          and sum by (job, namespace) (increase(convoy_bounced_recipients_total[30m])) > 100
          and sum by (job, namespace) (increase(convoy_delivered_recipients_total[1d] offset 1h)) > 1000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The bounce rate of {{ or $labels.namespace $labels.job }} is {{ $value | humanizePercentage }}"
          description: >-
            The rate is more than three times the previous day's average. Likely causes are a bad
            recipient list or a block by a receiver. Continuing to send harms your reputation;
            mtactl pause job pauses a single job.
          next: mtactl acct stats --type b --by category acct-*.csv

      - alert: ConvoySignaturesMissing
        expr: sum by (job, namespace) (increase(convoy_dkim_signatures_total{result="missing"}[30m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ or $labels.namespace $labels.job }} is sending mail without the expected DKIM signature"
          description: A signing key is missing. The log says which key and why.
          next: mtactl dkim check DOMAIN

      - alert: ConvoyDkimRecordBroken
        expr: max by (job, namespace, record, tenant) (convoy_dkim_record_broken) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The DKIM record {{ $labels.record }} is missing or wrong"
          description: >-
            Receivers cannot verify the signatures of its key, and may reject the mail or treat it
            as spam. Publish the record.
          next: mtactl dkim check DOMAIN
          runbook: docs/runbooks/dkim-record-missing.md

      - alert: ConvoyOutcomeUnknown
        expr: sum by (job, namespace) (increase(convoy_unknown_recipients_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | printf "%.0f" }} recipients of {{ or $labels.namespace $labels.job }} may get a message twice'
          description: >-
            A node stopped after sending the final dot and before recording the reply. The next
            leader sends these messages again.
          next: mtactl list --unknown

      - alert: ConvoyResultNotRecorded
        expr: sum by (job, namespace) (increase(convoy_unrecorded_recipients_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | printf "%.0f" }} recipients of {{ or $labels.namespace $labels.job }} are held'
          description: >-
            Their delivery results could not be recorded, so they are not retried until an operator
            releases them. The log names the messages.
          next: mtactl list

      - alert: ConvoyAccountingWaits
        expr: convoy_accounting_failing == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Accounting rows of {{ $labels.instance }} are not being written"
          description: >-
            The collector is unreachable or cannot write its files. No rows are lost, but they
            accumulate in the store and use disk space.
          next: mtactl acct status

      - alert: ConvoyAccountingBehind
        expr: max by (job, namespace) (convoy_accounting_lag_seconds) > 30
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Accounting in {{ or $labels.namespace $labels.job }} is {{ $value | humanizeDuration }} behind"
          description: >-
            The collector has stopped or cannot keep up. No rows are lost, but accounting files,
            webhooks, events and the message history lack the latest mail.
          next: mtactl acct status

      - alert: ConvoyWebhookFails
        expr: convoy_webhook_failing == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The webhook for {{ $labels.file }} is failing"
          description: Batches are kept on disk until the endpoint accepts them.
          next: mtactl acct status
          runbook: docs/runbooks/webhook-fails.md

      - alert: ConvoyEventWebhookFails
        expr: max by (job, namespace) (convoy_event_webhooks{state="failing"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} event webhook(s) of {{ or $labels.namespace $labels.job }} are failing"
          description: Their events wait until the endpoint accepts them, or the backlog is full.
          next: mtactl webhook list
          runbook: docs/runbooks/webhook-fails.md

      - alert: ConvoyWebhookBehind
        expr: max without (instance, pod) (convoy_event_webhook_oldest_seconds) > 3600
        labels: {severity: ticket}
        annotations:
          summary: "The webhook {{ $labels.tenant }}/{{ $labels.webhook }} is {{ $value | humanizeDuration }} behind"
          description: >-
            Its endpoint fails or is too slow. Other webhooks are not delayed. Events are dropped
            when the backlog reaches its limits.
          next: mtactl webhook list
          runbook: docs/runbooks/webhook-fails.md

      - alert: ConvoyWebhookDropsEvents
        expr: max without (instance, pod) (increase(convoy_event_webhook_dropped_events_total[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The webhook {{ $labels.tenant }}/{{ $labels.webhook }} drops events"
          description: Its backlog has reached a limit, so the oldest events are never posted.
          next: mtactl webhook list
          runbook: docs/runbooks/webhook-fails.md

      - alert: ConvoyCertificateExpires
        # The second line is for nodes of releases before 0.3.0.
        expr: >-
          (convoy_certificate_days_left and convoy_certificate_expiring == 1)
          or (convoy_certificate_days_left < 14 unless convoy_certificate_expiring)
        labels: {severity: ticket}
        annotations:
          summary: Certificate {{ $labels.certificate }} of {{ $labels.instance }} expires soon
          description: >-
            The certificate expires in {{ $value | printf "%.1f" }} days. Renew the file, or find
            out why the ACME order fails. Then run mtactl cert reload.
          next: mtactl cert show

  # A node reports a stall after at most 5 s. With a scrape_interval of 2s this alert fires within 10 s.
  - name: convoy-stalls
    interval: 2s
    rules:
      - alert: ConvoyLogStalled
        # A leader that commits reports 0, which overrules a follower that is cut off.
        expr: min by (job, namespace, group) (convoy_group_stalled) == 1
        labels: {severity: page}
        annotations:
          summary: "Group {{ $labels.group }} of {{ or $labels.namespace $labels.job }} is not committing"
          description: >-
            The group has no leader, has no majority, or has pending entries that a majority cannot
            store. It accepts no mail and records no delivery results until it commits again.
          next: mtactl cluster status

      - alert: ConvoyDiskStalled
        expr: convoy_impaired{cause="stalled_disk"} == 1
        for: 10s
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not answer"
          description: >-
            The node stores nothing, and other nodes take over its leaderships if there are any. The
            cluster has one replica fewer, so do not stop another node. Check the disk and the
            kernel log.
          next: mtactl cluster status

      - alert: ConvoyRoleStalled
        expr: convoy_impaired{cause="stalled_role"} == 1
        for: 10s
        labels: {severity: page}
        annotations:
          summary: "A task of {{ $labels.instance }} makes no progress"
          description: >-
            The status names the task, such as the accounting collector. Another node takes it over
            if there is one. Check the disk of the accounting files and the node's log, and restart
            the node if the stall lasts.
          next: mtactl cluster status
