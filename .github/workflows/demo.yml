# Runs `make demo` with the published images of Rust, kind's node, Prometheus and Grafana, which `make test-kind` does without.
name: Demo

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: demo-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    # With pipefail.
    shell: bash

jobs:
  demo:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - uses: azure/setup-helm@v5
        with:
          version: v3.19.0
      - uses: helm/kind-action@v1
        with:
          version: v0.31.0
          kubectl_version: v1.35.0
          install_only: true
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make demo
      - name: The dashboard is Grafana's home page
        run: curl --fail --silent --show-error http://127.0.0.1:19090/api/dashboards/home | jq --exit-status '.dashboard.uid == "millrace"'
      - name: Grafana gets throughput and lag from Prometheus
        timeout-minutes: 5
        run: |
          url=http://127.0.0.1:19090/api/datasources/proxy/uid/prometheus/api/v1/query
          for query in \
            'sum(up{app_kubernetes_io_instance="main"}) == 3' \
            'sum(rate(kafka_server_brokertopicmetrics_messagesin_total{topic="logss"}[1m])) > 0' \
            'sum(kafka_consumergroup_lag{consumergroup="store-logs"}) > 0'; do
            until curl --fail --silent --show-error --get "$url" --data-urlencode "query=$query" | jq --exit-status '.data.result[0]'; do
              sleep 5
            done
          done
      - name: Grafana gets the data of each panel
        timeout-minutes: 5
        run: tests/bin/check-grafana http://127.0.0.1:19090
      - name: The demo can be repeated
        run: make demo
      - name: The status page responds
        run: curl --fail --silent --show-error --output /dev/null http://127.0.0.1:19099/
      - if: failure()
        run: target/demo/kubectl describe pods,millrace
      - name: Nothing is left
        run: |
          make demo-down
          test -z "$(kind get clusters)"
          test ! -e ~/.kube/config
