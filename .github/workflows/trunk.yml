name: Kafka trunk

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  trunk:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.95.0-bookworm
      # The tests kill processes, which need a reaper.
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the clone of the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes openjdk-17-jdk-headless maven
      - name: Build Apache Kafka's trunk
        run: |
          git clone --depth 1 https://github.com/apache/kafka.git /opt/kafka-source
          cd /opt/kafka-source
          git log -1 --oneline
          ./gradlew --no-daemon releaseTarGz -x test
          mkdir /opt/kafka
          tar -xzf core/build/distributions/kafka_*-SNAPSHOT.tgz -C /opt/kafka --strip-components 1
      - uses: Swatinem/rust-cache@v2
      - run: KAFKA_HOME=/opt/kafka tests/run
