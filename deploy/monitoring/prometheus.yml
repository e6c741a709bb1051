# Prometheus configuration for a three-node cluster started with --metrics-listen :7072.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: coracle
    static_configs:
      - targets: ["10.0.0.1:7072", "10.0.0.2:7072", "10.0.0.3:7072"]
    # The metrics port needs no token. To scrape the client port with authentication enabled, use a token with `read cluster`:
    #authorization: {credentials_file: /etc/prometheus/coracle.token}
