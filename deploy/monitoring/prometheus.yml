# Prometheus for one cluster. Replace the targets by the --listen-metrics-urls of your members.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: kvorum
    static_configs:
      - targets: ["127.0.0.1:2381", "127.0.0.1:22381", "127.0.0.1:32381"]
