# Prometheus alert rules for ringmod. See docs/operate/monitoring.md.
#
# severity page:   builds are failing or modules are at risk.
# severity ticket: can wait for working hours. That includes rejected credentials, although they fail new private versions.
# runbook:         a path in the ringmod repository.
#
# Targets belong to one ringmod cluster if they agree in the labels cluster, namespace and release. All three are optional.
#
# Keep the rules in one group and in this order: some read the recorded series, or the ALERTS of earlier rules so that
# one incident sends one page. Scrape and evaluate at least every 2 minutes.

groups:
  - name: ringmod
    rules:
      # The members that reach no node, although another member does.
      - record: ringmod:cut_off
        expr: |
          max by (cluster, namespace, release, instance) (ringmod_health{reason="no-nodes"}) == 1
            and on (cluster, namespace, release) (up{job="ringmod"} == 1 unless on (cluster, namespace, release, instance) ringmod_health{reason="no-nodes"} == 1)

      # The failed requests of each gateway: server errors that the go command does not ignore, and timeouts in a queue.
      - record: ringmod:failures:increase5m
        expr: |
          sum by (cluster, namespace, release, instance) (
            increase(ringmod_http_requests_total{status=~"5..",kind!~"health|api|vulndb|ui"}[5m])
              or increase(ringmod_http_timeouts_total{wait="queue"}[5m])
              or -increase(ringmod_http_ignored_errors_total[5m])
          )

      - record: ringmod:failures:ratio5m
        expr: ringmod:failures:increase5m / sum by (cluster, namespace, release, instance) (increase(ringmod_http_requests_total{kind!~"health|api|vulndb|ui"}[5m]))

      # The gateways at which several modules fail, in more than 5% of all requests or a quarter of those that are not hits. The latter catches
      # a job that fails for one new module among hundreds of cached ones. A gateway before release 0.9.0 needs three failures instead.
      - record: ringmod:failing_gateway:ratio5m
        expr: |
          (
            ringmod:failures:ratio5m and on (cluster, namespace, release, instance) ringmod_http_failing_modules > 1 and (
              ringmod:failures:ratio5m > 0.05
                or ringmod:failures:increase5m / sum by (cluster, namespace, release, instance) (increase(ringmod_http_requests_total{cache!="hit",kind!~"health|api|vulndb|ui"}[5m])) > 0.25
            )
            or ringmod:failures:ratio5m > 0.05 and ringmod:failures:increase5m >= 3 unless on (cluster, namespace, release, instance) ringmod_http_failing_modules
          ) unless ringmod:cut_off

      # The problems of sources. The range bridges the pauses between builds.
      - record: ringmod:source_problem:max3m
        expr: max by (cluster, namespace, release, reason) (max_over_time(ringmod_health{reason=~"upstream-(down|empty|held|queue)|sumdb-down|host-down|no-route"}[3m])) == 1

      # Every gateway exports this gauge from startup. A cluster is known by its targets or its recent gateways; absent() covers the lack of any.
      - alert: RingmodNoGateway
        expr: |
          count by (cluster, namespace, release, job) (up{job="ringmod"} or count_over_time(ringmod_http_requests_in_flight{job="ringmod"}[1h]))
            unless on (cluster, namespace, release) ringmod_http_requests_in_flight{job="ringmod"}
            or on () absent(ringmod_http_requests_in_flight{job="ringmod"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: No gateway reports metrics, so module downloads are probably failing
          cause: All gateways are down or unscheduled, or Prometheus does not scrape them in the job `ringmod`.
          cure: Start a gateway. If one is running, check the targets in Prometheus.
          runbook: docs/operate/monitoring.md#prometheus

      # A source that is down pages once two requests have failed, which includes its 403 responses and the clients that gave up on it.
      # Rate limits and queues usually only delay builds, so they need the threshold of RingmodErrors, and then last as long as it would.
      # Throttled requests fail in batches, up to 5 minutes apart. If the limit is seen only now and then, RingmodErrors may fire first.
      - alert: RingmodUpstreamDown
        expr: |
          ringmod:source_problem:max3m{reason=~"upstream-down|sumdb-down|host-down|no-route"} and on (cluster, namespace, release) sum by (cluster, namespace, release) (
            max_over_time(ringmod:failures:increase5m[5m])
              or increase(ringmod_http_requests_total{status="403",cache="miss"}[10m])
              or increase(ringmod_http_timeouts_total{wait="source"}[10m])
          ) >= 2
          or on (cluster, namespace, release) ringmod:source_problem:max3m{reason="upstream-empty"}
          or on (cluster, namespace, release) (
            (
              max by (cluster, namespace, release, reason) (ALERTS{alertname="RingmodUpstreamDown",alertstate="firing",reason=~"upstream-(held|queue)"})
                or on (cluster, namespace, release) ringmod:source_problem:max3m{reason="upstream-held"}
            ) and on (cluster, namespace, release) max_over_time(ringmod:failing_gateway:ratio5m[4m])
            or on (cluster, namespace, release) ringmod:source_problem:max3m{reason="upstream-queue"} and on (cluster, namespace, release) ringmod:failing_gateway:ratio5m
          ) unless on (cluster, namespace, release) ALERTS{alertname="RingmodErrors",alertstate="firing"}
        for: 7m
        labels: {severity: page}
        annotations:
          summary: >-
            Some uncached modules cannot be fetched ({{ $labels.reason }}){{ range printf `max by (host) (
            ringmod_upstream_host_state{cluster=%[1]q,namespace=%[2]q,release=%[3]q} > 0
            or increase(ringmod_upstream_requests_total{cluster=%[1]q,namespace=%[2]q,release=%[3]q,status=~"0|403|429|5.."}[5m]) > 0
            )` $labels.cluster $labels.namespace $labels.release | query }}; errors from {{ .Labels.host }}{{ end }}
          cause: An upstream, code host or checksum database is down, blocked or empty, or requests wait for it until they time out.
          cure: >-
            {{ with printf `ringmod_health_info{reason=%q,cluster=%q,namespace=%q,release=%q}` $labels.reason $labels.cluster $labels.namespace $labels.release | query }}{{ . | first | label "fix" }} {{ end }}Run `ringmod status` for the error,
            and test the source's URL from a node. If requests wait, also check the timeout of the load balancer.
          runbook: docs/operate/troubleshooting.md#502-bad-gateway

      - alert: RingmodUpstreamQueue
        expr: |
          max by (cluster, namespace, release, host, setting) (max_over_time(ringmod_upstream_host_longest_wait_seconds[2m])) >= 15
            unless on (cluster, namespace, release) ALERTS{alertname="RingmodUpstreamDown",alertstate="firing"}
        for: 20m
        labels: {severity: ticket}
        annotations:
          summary: 'Requests to {{ $labels.host }} keep waiting for the limit that {{ $labels.setting }} sets'
          cause: Clients need more uncached files than the limits for this host allow.
          cure: Run `ringmod status` for the current limit. If the host can take more load, raise that setting on all members.
          runbook: docs/operate/troubleshooting.md#slow-downloads

      - alert: RingmodChecksumDatabaseRefused
        expr: sum by (cluster, namespace, release, sumdb, reason) (increase(ringmod_sumdb_refused_total{reason!="older"}[10m])) > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.sumdb }} returned inconsistent data ({{ $labels.reason }}), so new modules are rejected'
          cause: The checksum database, or a proxy in front of it, returns data that fails verification.
          cure: Check for a proxy between the nodes and the database, and fix or bypass it.
          runbook: docs/operate/troubleshooting.md#checksum-mismatch

      - alert: RingmodCopiesUnreachable
        expr: max by (cluster, namespace, release, reason) (ringmod_health{reason=~"no-nodes|copies-unreachable"} unless on (cluster, namespace, release, instance) ringmod:cut_off) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Some modules have no reachable replica ({{ $labels.reason }})'
          cause: Several nodes are down at the same time.
          cure: Restart the nodes that `ringmod status` lists as down, or all if it cannot connect, starting with one whose data is intact.
          runbook: docs/operate/troubleshooting.md#503-service-unavailable

      # Several gateways that are cut off are one alert, without the label instance.
      - alert: RingmodGatewayCutOff
        expr: count by (cluster, namespace, release) (ringmod:cut_off) > 1 or on (cluster, namespace, release) ringmod:cut_off
        for: 5m
        labels: {severity: page}
        annotations:
          summary: >-
            The nodes are running, but cannot be reached from{{ range printf `ringmod:cut_off{cluster=%q,namespace=%q,release=%q}` $labels.cluster $labels.namespace $labels.release | query }}
            {{ .Labels.instance }}{{ end }}
          cause: A firewall or a broken link separates a gateway from all nodes, or they reject its key. Private modules fail there unless it is an edge, and public ones if it cannot reach upstream.
          cure: Check the gateway's log for connection errors, and restore its path to the nodes. Until then, take it out of the load balancer.
          runbook: docs/operate/troubleshooting.md#503-service-unavailable

      - alert: RingmodSettingsMissing
        expr: max by (cluster, namespace, release, reason) (ringmod_health{reason="settings-missing"} unless on (cluster, namespace, release, instance) ringmod:cut_off) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: A gateway refuses modules, because the shared tokens or rules that it requires are missing
          cause: The settings were never applied, the nodes have lost them, or a new region cannot reach the others.
          cure: Run `ringmod status`. Restore the link or a backup, or run `ringmod settings apply` with the current --auth-file and --rules, or off for none.
          runbook: docs/reference/health-codes.md#settings-missing

      # This is for failures whose cause has no page of its own. Because of the 5 minutes in the recorded series, "for" means that
      # they have gone on for 4 minutes. A cluster has one such alert, which keeps the instance at which the failures began.
      # Once it fires, it outlasts a pause of 9 minutes.
      - alert: RingmodErrors
        expr: |
          (
            (
              max by (cluster, namespace, release, instance) (ALERTS{alertname="RingmodErrors"})
                or on (cluster, namespace, release) topk by (cluster, namespace, release) (1, ringmod:failing_gateway:ratio5m)
            ) and on (cluster, namespace, release) ringmod:failing_gateway:ratio5m
            or max by (cluster, namespace, release, instance) (ALERTS{alertname="RingmodErrors",alertstate="firing"})
              and on (cluster, namespace, release) max_over_time(ringmod:failing_gateway:ratio5m[4m])
          )
          unless on (cluster, namespace, release) ALERTS{alertname=~"Ringmod(UpstreamDown|ChecksumDatabaseRefused|CopiesUnreachable|SettingsMissing)",alertstate="firing"}
        for: 9m
        labels: {severity: page}
        annotations:
          summary: >-
            Builds fail with a 5xx status, or time out in a queue{{ range printf `ringmod:failing_gateway:ratio5m{cluster=%q,namespace=%q,release=%q}` $labels.cluster $labels.namespace $labels.release | query }};
            {{ .Value | humanizePercentage }} of requests to {{ .Labels.instance }}{{ end }}
          cause: A source fails for some modules, a gateway cannot reach enough nodes, or a load balancer times out too early.
          cure: Run `ringmod status`, and check the `err` and `queue_ms` keys of the `request` lines in the gateway log.
          runbook: docs/operate/troubleshooting.md#502-bad-gateway

      - alert: RingmodProcessDown
        expr: up{job="ringmod"} == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} is down'
          cause: The process has exited or hangs, or its machine is down or unreachable.
          cure: Restart it. If a node is permanently lost, run `ringmod forget` to start re-replication.
          runbook: docs/operate/scaling.md#replace-a-failed-node

      - alert: RingmodCrashLoop
        expr: changes(process_start_time_seconds{job="ringmod"}[30m]) >= 4 and changes(process_start_time_seconds{job="ringmod"}[9m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes'
          cause: The process keeps exiting, or is killed for lack of memory, and its supervisor restarts it.
          cure: Read the end of its log before a restart, and the kernel's log. If it lacks memory, raise its limit.
          runbook: docs/deploy/sizing.md#size-a-node

      - alert: RingmodRegionDown
        expr: max by (cluster, namespace, release) (ringmod_health{reason="region-down"}) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: No node in one of the regions is reachable from the others
          cause: The regions are partitioned, or all nodes in one region are down.
          cure: Restore the network link or restart the nodes. Each region keeps serving cached modules, and no data moves.
          runbook: docs/deploy/multi-region.md#failover

      - alert: RingmodDiskFails
        expr: ringmod_disk_read_only == 1 or ringmod_disk_dead == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full or failing, so new modules are not stored'
          cause: Other files have filled the file system, or the disk is faulty.
          cure: Run `ringmod status` for the cause. Free disk space, or replace the disk and restart the node.
          runbook: docs/operate/troubleshooting.md#disk-full-or-failing

      - alert: RingmodModulesLost
        expr: ringmod_scrub_lost_objects > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} has {{ $value }} corrupt files that cannot be repaired'
          cause: The disk has corrupted files, and neither another node nor upstream has the original content.
          cure: Run `ringmod scrub` to list the files, and replace the disk.
          runbook: docs/operate/integrity.md

      # The health is that of the whole cluster, so ringmod_certificate_expiring rules out the other members' certificates.
      - alert: RingmodCertificateEnds
        expr: |
          min by (cluster, namespace, release, instance, use) (ringmod_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
          and on (cluster, namespace, release, instance) max by (cluster, namespace, release, instance) (ringmod_health{reason=~"certificate-.*"}) == 1
          unless on (cluster, namespace, release, instance, use) ringmod_certificate_expiring == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          cause: The certificate has not been renewed. After it expires, connections are rejected and builds fail.
          cure: Renew it with `ringmod certs --renew` or your CA, and replace the file. No restart is needed.
          runbook: docs/deploy/certificates.md#rotate-a-certificate

      - alert: RingmodCredentialsRejected
        expr: max by (cluster, namespace, release, entry) (ringmod_credentials_rejected) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The credentials for {{ $labels.entry }} are rejected, so new private versions cannot be fetched'
          cause: A token or key has expired or was revoked, or its account has lost its access.
          cure: Replace the token or key, or restore its account's access on the host. `ringmod status` names the host and its error. No restart is needed.
          runbook: docs/reference/health-codes.md#credentials-rejected

      # The range bridges restarts. Nodes share their findings, so another node reports the same number.
      - alert: RingmodNewVulnerabilities
        expr: max by (cluster, namespace, release) (max_over_time(ringmod_vuln_new_findings[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} new vulnerability findings affect module versions in use'
          cause: In the last 24 hours, a new record matched a version in use, or a client started to use an affected version.
          cure: Search the node logs for `new vulnerability finding`, and run `ringmod vuln ID` for the fixed version and the users.
          runbook: docs/operate/monitoring.md#vulnerability-findings

      - alert: RingmodVulnDBStale
        expr: |
          min by (cluster, namespace, release) (ringmod_vulndb_age_seconds) > 30 * 86400
            or (time() - max by (cluster, namespace, release) (ringmod_vulndb_last_check_timestamp_seconds) > 6 * 3600
              and sum by (cluster, namespace, release) (increase(ringmod_vulndb_refresh_failures_total[6h])) > 0)
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The vulnerability database has not been updated for {{ $value | humanizeDuration }}'
          cause: Refreshes have failed for 6 hours, or the data is more than 30 days old, so recent advisories are missing.
          cure: Check the node logs and the sources in `--vulndb`. In an offline cluster, import a newer database.
          runbook: docs/operate/monitoring.md#vulnerability-findings

      - alert: RingmodRulesDiffer
        expr: count by (cluster, namespace, release) (count by (cluster, namespace, release, digest) (ringmod_rules_info unless on (cluster, namespace, release, instance) ringmod_own_settings)) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The gateways enforce {{ $value }} different sets of rules'
          cause: A gateway has another rules file or none, or could not reload a changed file.
          cure: Compare the RULES column of `ringmod status`, and give all gateways the same `--rules` file.
          runbook: docs/guides/rules.md#operate-the-rules

      - alert: RingmodTokensDiffer
        expr: |
          count by (cluster, namespace, release) (count by (cluster, namespace, release, digest) (
            ringmod_tokens_info{digest!~"none|unknown"} unless on (cluster, namespace, release, instance) ringmod_own_settings)) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: >-
            The gateways have different tokens{{ range printf `ringmod_tokens_info{cluster=%q,namespace=%q,release=%q}` $labels.cluster $labels.namespace $labels.release | query }};
            {{ .Labels.instance }} has {{ .Labels.digest }}{{ end }}
          cause: A change of the token file has not reached every gateway, so a revoked token may still work.
          cure: Compare the TOKENS column of `ringmod status`. Give all gateways the same tokens, or set `--own-settings` on those that should differ.
          runbook: docs/operate/monitoring.md#gateways-that-differ

      - alert: RingmodGatewayOpen
        expr: |
          (ringmod_tokens_info{digest="none"} unless on (cluster, namespace, release, instance) ringmod_own_settings)
          and on (cluster, namespace, release) (ringmod_tokens_info{digest!~"none|unknown"} unless on (cluster, namespace, release, instance) ringmod_own_settings)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} serves modules without a token, unlike other gateways'
          cause: The gateway has neither `--auth-file` nor tokens from the shared settings.
          cure: Stop it, or give it the tokens. If it should be open, set `--own-settings`.
          runbook: docs/operate/monitoring.md#gateways-that-differ

      - alert: RingmodReloadFailed
        expr: ringmod_reload_failed > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} cannot reload the file for {{ $labels.file }}'
          cause: A changed file is invalid or unreadable, so its previous content stays in use.
          cure: Run `ringmod status` for the error, and correct the file. No restart is needed.
          runbook: docs/operate/monitoring.md#files-that-fail-to-reload

      - alert: RingmodIssuerDown
        expr: count by (cluster, namespace, release, issuer) (ringmod_issuer_down > 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} of the gateways cannot get the keys of {{ $labels.issuer }}'
          cause: The identity provider is down or unreachable, or its URL in the token file is wrong.
          cure: Run `ringmod status` for the error, and test the connection from a gateway that it names.
          runbook: docs/reference/health-codes.md#issuer-down

      # A member of an older release exports no revision, and counts as having none.
      - alert: RingmodSettingsOutdated
        expr: |
          (
            max by (cluster, namespace, release, reason) (ringmod_health{reason=~"settings-(conflict|restored)|cluster-settings-differ"} unless on (cluster, namespace, release, instance) ringmod:cut_off) == 1
            or on (cluster, namespace, release) max by (cluster, namespace, release, instance) (ringmod_settings_revision or ringmod_build_info * 0)
              < on (cluster, namespace, release) group_left max by (cluster, namespace, release) (ringmod_settings_revision)
          ) unless on (cluster, namespace, release) ALERTS{alertname="RingmodSettingsMissing",alertstate="firing"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The shared settings may be outdated ({{ or $labels.instance $labels.reason }})'
          cause: A member lacks the current revision, two revisions conflict, or the settings came from a backup.
          cure: Run `ringmod status`, and then `ringmod settings apply` with the current --auth-file and --rules, or off for none.
          runbook: docs/reference/health-codes.md#cluster-settings-differ

      - alert: RingmodRegionCopyBehind
        expr: max by (cluster, namespace, release) (ringmod_copy_lag_seconds > 900)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A region with --copy all is {{ $value | humanizeDuration }} behind the other regions'
          cause: A region with `--copy all` is too small, cannot reach another region, or copies too slowly.
          cure: Run `ringmod status`. Add disk space, restore the link or raise `--copy-rate`.
          runbook: docs/deploy/multi-region.md#a-region-that-has-everything

      - alert: RingmodCapacityLow
        expr: max by (cluster, namespace, release, reason) (ringmod_health{reason=~"capacity-low|evicting-early"}) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'A region needs more disk space for the modules in use'
          cause: Evicted modules are being fetched again, or those in regular use would not fit after the loss of a node, or soon will not.
          cure: Raise `--disk-limit` or add nodes, as `ringmod status` advises.
          runbook: docs/deploy/sizing.md#capacity-planning

      # This covers the codes that have no alert of their own. Those in the second selector usually end without help, and get an hour.
      # The last two conditions omit the codes that another alert explains, and the errors of a single module.
      - alert: RingmodDegraded
        expr: |
          max by (cluster, namespace, release, reason) (
            ringmod_health{
              reason!~"no-nodes|copies-unreachable|region-down|copy-(behind|full)|capacity-low|evicting-early|upstream-(queue|empty)|disk-read-only|credentials-rejected|settings-(conflict|restored|missing)|cluster-settings-differ|certificate-.*|sumdb-(down|refused)",
              reason!~"node-(joining|leaving)|copies-(missing|unchecked|late)|index-rebuilding|route-slow|wrong-content|clone-repeated|archive-evicted"
            } == 1
            or ringmod_health == 1 and ringmod_health{reason=~"node-(joining|leaving)|copies-(missing|unchecked|late)|index-rebuilding|route-slow|wrong-content|clone-repeated|archive-evicted"} offset 45m == 1
          )
          unless on (cluster, namespace, release, reason) ALERTS{alertname="RingmodUpstreamDown",alertstate="firing"}
          unless on (cluster, namespace, release, reason) (
            ringmod_health{reason="gateway-errors"} and on (cluster, namespace, release) (
              ALERTS{alertname=~"Ringmod(Errors|UpstreamDown)",alertstate="firing"} or max by (cluster, namespace, release) (ringmod_http_failing_modules) == 1
            )
            or ringmod_health{reason=~"gateway-(down|without-nodes)"} and on (cluster, namespace, release) ALERTS{alertname=~"Ringmod(GatewayCutOff|RegionDown)",alertstate="firing"}
            or ringmod_health{reason="node-down"} and on (cluster, namespace, release) ALERTS{alertname="RingmodCrashLoop"}
          )
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster stays degraded ({{ $labels.reason }})'
          cause: A problem has not cleared automatically, such as a mismatched setting, a blocked port, or a source that is down while no build needs it.
          cure: >-
            {{ with printf `ringmod_health_info{reason=%q,cluster=%q,namespace=%q,release=%q}` $labels.reason $labels.cluster $labels.namespace $labels.release | query }}{{ . | first | label "fix" }} {{ end }}Run `ringmod status` for the details.
          runbook: docs/reference/health-codes.md#codes
