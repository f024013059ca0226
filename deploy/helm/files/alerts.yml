# Alert rules for Prometheus. severity page: developers are hurt or modules are at risk, now. severity ticket: in
# working hours. docs/operate/monitoring.md tells how to use them; runbook is a place in the documentation of ringmod.

groups:
  - name: ringmod
    rules:
      # Every gateway exports this gauge from startup. Unlike `up == 0`, absent() also covers pods that no longer exist.
      - alert: RingmodNoGateway
        expr: absent(ringmod_http_requests_in_flight{job="ringmod"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: No gateway reports metrics, so module downloads are probably failing
          cause: All gateways are down or unscheduled, or Prometheus does not scrape them in the job `ringmod`.
          cure: Start a gateway. If one is running, check the targets in Prometheus.
          runbook: docs/operate/monitoring.md#prometheus

      - alert: RingmodErrors
        expr: |
          sum by (instance) (rate(ringmod_http_requests_total{status=~"5..",kind!="health"}[5m]))
            / sum by (instance) (rate(ringmod_http_requests_total{kind!="health"}[5m])) > 0.05
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Developers get errors from {{ $labels.instance }}: {{ $value | humanizePercentage }} of its answers'
          cause: The upstream fails, or the gateway reaches too few nodes.
          cure: '`ringmod status` names what is wrong; the lines `request` in the log of the gateway say why, under `err`.'
          runbook: docs/operate/troubleshooting.md#what-a-developer-reads

      - alert: RingmodUpstreamDown
        expr: |
          max by (host) (ringmod_upstream_host_state) == 2 and on (host) ringmod_upstream_requests_total
            and on () max(ringmod_health{reason=~"upstream-down|sumdb-down"}) == 1
            and on () sum(rate(ringmod_http_requests_total{status=~"5..",kind!="health"}[5m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.host }} cannot be reached: modules that are not held yet cannot be had'
          cause: The upstream or the checksum database is down, or a firewall, a proxy or DNS is in the way.
          cure: Try the host from the machine of a node; give a second one in `--upstream`.
          runbook: docs/operate/troubleshooting.md#what-ringmod-status-says

      - alert: RingmodChecksumDatabaseRefused
        expr: sum by (sumdb, reason) (increase(ringmod_sumdb_refused_total{reason!="older"}[15m])) > 0
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.sumdb }} contradicts what it has signed before ({{ $labels.reason }}): new modules are refused'
          cause: The database, or a proxy on the way to it, gives false answers.
          cure: Find out what lies between the nodes and the database, and pass it by.
          runbook: docs/operate/troubleshooting.md#what-ringmod-status-says

      - alert: RingmodCopiesUnreachable
        expr: max by (reason) (ringmod_health{reason=~"no-nodes|copies-unreachable"}) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Some modules have no copy in reach ({{ $labels.reason }})'
          cause: Several nodes are down at once.
          cure: Start them again, one that has its data first. `ringmod status` names them.
          runbook: docs/operate/troubleshooting.md#what-ringmod-status-says

      - alert: RingmodProcessDown
        expr: up{job="ringmod"} == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          cause: The process has ended or hangs, its machine is down, or the network is cut.
          cure: Start it again. Where it will not come back, `ringmod forget` it, so that others copy what it held.
          runbook: docs/operate/scaling.md#a-node-is-lost

      - alert: RingmodRegionDown
        expr: max by (instance) (ringmod_health{reason="region-down"}) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} reaches no node of another region'
          cause: The line between the regions is cut, or all nodes there are down.
          cure: Mend the line, or start the nodes. Each region serves what it holds meanwhile, and nothing moves.
          runbook: docs/deploy/multi-region.md#what-you-get

      - alert: RingmodDiskFails
        expr: ringmod_disk_read_only == 1 or ringmod_disk_dead == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} stores nothing new: its disk is full or fails'
          cause: Other files fill the file system, or the disk is broken.
          cure: '`ringmod status` says which; free some space, or replace the disk and start the node again.'
          runbook: docs/operate/troubleshooting.md#what-ringmod-status-says

      - alert: RingmodModulesLost
        expr: ringmod_scrub_lost_objects > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} held {{ $value }} files that have rotted, and no other copy can be had'
          cause: The disk is going bad, and neither another node nor the upstream has the same bytes.
          cure: '`ringmod scrub` names the files; replace the disk before it loses more.'
          runbook: docs/deploy/systemd.md#integrity

      - alert: RingmodCertificateEnds
        expr: |
          min by (instance, use) (ringmod_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
          and on (instance) max by (instance) (ringmod_health{reason=~"certificate-.*"}) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'A certificate of {{ $labels.instance }} ({{ $labels.use }}) ends in {{ $value | humanizeDuration }}'
          cause: Nothing has replaced it yet. Once it has ended the process is refused, and builds fail.
          cure: Write a new one over the old file, by `ringmod certs --renew` or your authority; it is read without a restart.
          runbook: docs/deploy/systemd.md#certificates

      - alert: RingmodDegraded
        expr: |
          max by (reason) (ringmod_health{reason!~"no-nodes|copies-unreachable|region-down|disk-read-only|certificate-.*|sumdb-(down|refused)"}) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster is not well: {{ $labels.reason }}'
          cause: Something that mends by itself has not, or a setting, a port or a disk is not as it should be.
          cure: '`ringmod status` says what it is, what it means for developers, and what to do.'
          runbook: docs/operate/troubleshooting.md#what-ringmod-status-says
