global:
  scrape_interval: 1s
  scrape_timeout: 1s
scrape_configs:
  - job_name: coracle
    http_sd_configs:
      - url: http://127.0.0.1:7070/v1/services/exporters?format=prometheus
        refresh_interval: 1s
        # For a closed cluster, with the rule `read services/exporters`:
        #authorization: {credentials_file: /etc/prometheus/coracle.token}
    relabel_configs:
      - {source_labels: [__meta_coracle_service], target_label: service}
      - {source_labels: [__meta_coracle_instance], target_label: id}
      - {source_labels: [__meta_coracle_status], target_label: status}
      - {source_labels: [__meta_coracle_meta_team], target_label: team}
      # Only what is tagged for it.
      - {source_labels: [__meta_coracle_tags], regex: ".*,metrics,.*", action: keep}
