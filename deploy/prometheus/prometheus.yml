# Of compose.yaml. docs/operate/monitoring.md has configurations for other clusters.
global: {scrape_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: ringmod
    static_configs:
      - targets: [n1:8081, n2:8081, n3:8081, gateway:8081]
