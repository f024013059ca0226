# Used by compose.yaml. See docs/operate/monitoring.md for other deployments.
global: {scrape_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: ringmod
    static_configs:
      - targets: [n1:8081, n2:8081, n3:8081, gateway:8081]
