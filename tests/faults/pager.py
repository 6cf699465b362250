"""A real Prometheus with the alert rules that truemirror ships."""

import http.client
import json
import urllib.parse
from pathlib import Path
from typing import Any

from processes import REPOSITORY, free_ports, start, wait_until
from workload import TIMEOUT


class Pager:
    # The longest "for" of a critical rule, and the time until truemirror's next verdict has been scraped.
    SLOWEST_ALERT_SECONDS = 120 + 40

    def __init__(self, http_ports: list[int], directory: Path) -> None:
        self.port = free_ports(1)[0]
        config = directory / "prometheus.yml"
        config.write_text(json.dumps({
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(REPOSITORY / "deploy/prometheus/alerts.yml")],
            "scrape_configs": [{"job_name": "truemirror", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in http_ports]}]}],
        }))
        start(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={directory / 'series'}",
               f"--web.listen-address=127.0.0.1:{self.port}"], directory / "prometheus.log")

        def has_all_targets() -> bool:
            try:
                return len(self.query("truemirror_build_info")) == len(http_ports)
            except (OSError, json.JSONDecodeError):
                return False
        wait_until("the first scrape of Prometheus", TIMEOUT, has_all_targets, 1)

    def critical_alerts(self) -> list[str]:
        """The critical alerts that have fired at any time."""
        series = self.query('max_over_time(ALERTS{alertstate="firing", severity="critical"}[1d])')
        return sorted({alert["metric"]["alertname"] for alert in series})

    def query(self, expression: str) -> list[dict[str, Any]]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        connection.request("GET", "/api/v1/query?" + urllib.parse.urlencode({"query": expression}))
        series: list[dict[str, Any]] = json.load(connection.getresponse())["data"]["result"]
        connection.close()
        return series
