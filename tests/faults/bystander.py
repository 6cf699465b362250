"""A payroll application on both clusters, which no tool copies. Its records, group, configs, ACLs and quota differ between the clusters."""

import time
from collections.abc import Iterable
from itertools import count

from processes import wait_until
from report import progress
from sites import Site
from workload import TIMEOUT

# The name of its topic, its group and its user.
NAME = "payroll"


class Bystander:
    def __init__(self, east: Site, west: Site) -> None:
        # Each change has a new value.
        self.values = count(45_000)
        self.expected: dict[Site, set[str]] = {}
        self.clerks: dict[Site, str] = {}
        self.foreign_changes = 0

        for site in east, west:
            site.cluster.create_topic(NAME, 1, len(site.brokers))
            site.change_acls("--add", "--allow-principal", f"User:{NAME}", "--operation", "All", "--topic", NAME, "--group", NAME)
        west.change_acls("--add", "--allow-principal", "User:tester", "--operation", "All", "--resource-pattern-type", "prefixed",
                         "--topic", "payr")
        for site in east, west:
            self.work(site)

    def check_and_work(self, sites: Iterable[Site]) -> None:
        """Counts the facts that have appeared or disappeared since the application's own last change."""
        for site in sites:
            changes = facts(site) ^ self.expected[site]
            for change in sorted(changes):
                progress(f"the bystander has {'lost' if change in self.expected[site] else 'gained'} this on {site.name}: {change}")
            self.foreign_changes += len(changes)
            self.work(site)

    def work(self, site: Site) -> None:
        """The application writes and commits. Its administrators change its configs and its quota, and give another clerk access."""
        value = next(self.values)
        site.clients.call("write", site.as_admin, NAME, 0, round(time.time() * 1000), "salary", value, f"site={site.name}")
        site.admin("commit", NAME, NAME, 1)
        site.admin("set-config", NAME, "delete.retention.ms", value)
        site.admin("set-group-config", NAME, "consumer.session.timeout.ms", value)
        site.admin("set-quota", NAME, "producer_byte_rate", value)

        may_read = "--operation", "Read", "--topic", NAME, "--allow-principal"
        if site in self.clerks:
            site.change_acls("--remove", "--force", *may_read, self.clerks[site])
        self.clerks[site] = f"User:clerk-{value}"
        site.change_acls("--add", *may_read, self.clerks[site])

        # Brokers apply changes in order, but any of them may respond.
        def is_applied() -> bool:
            views = [facts(site) for _ in site.brokers]
            self.expected[site] = views[0]
            return all(view == views[0] for view in views) and any(self.clerks[site] in fact for fact in views[0])
        wait_until(f"the bystander's changes on {site.name}", TIMEOUT, is_applied, 0.2)


def facts(site: Site) -> set[str]:
    """A line for each record, offset, config, quota and ACL. truemirror may have ACLs for all topics and groups."""
    records = site.clients.call("read", site.as_admin, NAME).splitlines()
    settings = site.clients.call("admin", site.as_admin, "describe-application", NAME).splitlines()
    return {*records, *(line for line in settings if "principal=User:truemirror," not in line)}
