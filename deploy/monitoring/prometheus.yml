# Prometheus configuration for a three-node cluster started with --metrics-listen :7072 and --metrics-token-file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: coracle
    static_configs:
      - targets: ["10.0.0.1:7072", "10.0.0.2:7072", "10.0.0.3:7072"]
    # A copy of the nodes' --metrics-token-file. With authentication enabled, a scrape without it gets no series per queue or topic.
    authorization: {credentials_file: metrics.token}
