# Prometheus for a cluster of three that were started with --metrics-listen :7072.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: coracle
    static_configs:
      - targets: ["10.0.0.1:7072", "10.0.0.2:7072", "10.0.0.3:7072"]
    # That port asks for no token. The port for clients of a closed cluster wants one whose role has `read cluster`:
    #authorization: {credentials_file: /etc/prometheus/coracle.token}
