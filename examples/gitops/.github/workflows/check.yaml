name: check
on: pull_request
permissions: {contents: read}
jobs:
  policies:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@v7
    - name: Install the plugin, the schemas, the chart and kubeconform
      run: |
        curl -fsSL https://downloads.example.com/sluice-0.9.0-linux-amd64.tar.gz | tar -xz --strip-components=1 -C "$RUNNER_TEMP"
        helm pull oci://registry.example.com/sluice/sluice --version 0.9.0 --destination "$RUNNER_TEMP"
        GOBIN=$RUNNER_TEMP/bin go install github.com/yannh/kubeconform/cmd/kubeconform@v0.7.0
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - run: ./check.sh "$RUNNER_TEMP/schemas" "$RUNNER_TEMP/sluice-0.9.0.tgz"
