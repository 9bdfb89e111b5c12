# Scrapes the control plane. The paths are relative to this file. See docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  # The alerts and the dashboard select this job name.
  - job_name: evenkeel
    scheme: https
    authorization:
      credentials_file: token
    tls_config:
      ca_file: ca.crt
      # Every replica's certificate has this name, so a target may be any address.
      server_name: localhost
    static_configs:
      # List each replica, and not their load balancer.
      - targets: ["fleet.example.com:6443"]
