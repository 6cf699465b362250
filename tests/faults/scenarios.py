"""The faults. Each scenario starts while the applications work on east. Its docstring is its description in the report."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from one_address import one_address, one_address_without_setting
from pager import Pager
from processes import wait_until
from programs import Programs
from report import Chapter, progress
from stage import Stage
from verdicts import SourceData
from week import Team
from workload import ORDERS_PER_SECOND, PARTITIONS, TIMEOUT

EARLIEST = -2
FETCH_MAX_WAIT_SECONDS = 0.5
NO_LEADER = -1
WEEK_MS = 7 * 24 * 3600 * 1000


def kills_and_freezes(stage: Stage) -> None:
    """Each tool is killed and restarted twice. Then it is frozen until a second process has taken over. It wakes up with its outdated
    state, and the second process is killed."""
    for _ in range(2):
        progress("killing both tools")
        for copier in stage.copiers:
            copier.kill(stage.west)
        stage.work()
        stage.look("the process is killed")

        for copier in stage.copiers:
            copier.start(stage.west)
        stage.wait_for_copies()

    progress("freezing both tools, and starting a second process of each")
    for copier in stage.copiers:
        copier.freeze(stage.west)
        copier.start(stage.west)
    stage.wait_for_copies()

    progress("waking the frozen processes")
    for copier in stage.copiers:
        copier.thaw(stage.west)
    stage.work(seconds=10)

    progress("killing the second processes")
    for copier in stage.copiers:
        copier.kill(stage.west)
    stage.work()
    stage.wait_for_copies()

    stage.switch()
    stage.judge("Kills and freezes", SourceData.INTACT)


def leader_death(stage: Stage) -> None:
    """A broker that leads a partition of each topic is killed and restarted, first on east and then on west."""
    for site in stage.east, stage.west:
        # Broker 1 is also the only controller.
        victim = stage.random.choice([2, 3])
        for workload in stage.workloads:
            for topic in workload.topics:
                assert victim in site.leaders(topic).values(), f"broker {victim} of {site.name} leads no partition of {topic}"

        progress(f"killing broker {victim} of {site.name}")
        site.kill(victim)
        stage.work()
        stage.wait_for_all_applications()
        stage.wait_for_copies()
        stage.look(f"a broker of {site.name} is down")
        site.restart(victim)
        stage.work()

    stage.switch()
    stage.judge("Death of a leader", SourceData.INTACT)


def failed_disk(stage: Stage) -> None:
    """One of the two disks of a broker on west fails, and the broker keeps running. The applications stop a few seconds later, so no new
    record moves the high watermarks on west. The disk is still broken during the switch."""
    # Broker 1 is also the only controller.
    victim = stage.random.choice([2, 3])
    progress(f"failing a disk of broker {victim} of west")
    affected = stage.west.fail_last_disk(victim, [topic for workload in stage.workloads for topic in workload.topics])
    for workload in stage.workloads:
        assert set(workload.topics) & set(affected), f"the disk has no partition of {workload.prefix}"

    stage.work()
    stage.wait_for_all_applications()
    stage.stop_applications()
    stage.wait_for_copies()
    stage.look("a disk of west has failed")

    stage.start_applications()
    stage.switch()
    stage.judge("Failed disk", SourceData.INTACT)


def cut_link(stage: Stage) -> None:
    """The link between the sites carries no data for more than 35 s, which exceeds the request timeout of both tools."""
    stage.cut_link()
    stage.work(seconds=35)
    stage.look("the link is cut")

    stage.restore_link()
    stage.wait_for_copies()
    stage.switch()
    stage.judge("Cut link", SourceData.INTACT)


def unclean_election(stage: Stage) -> None:
    """East elects an out-of-sync replica for a partition of `orders`. It loses records that both tools have copied, and gives their offsets
    to new records. MirrorMaker 2 keeps copying. truemirror stops copying that partition until an operator runs `recover`, and `replay`
    then returns the lost records to east. That duplicates a record if the elected replica has an earlier attempt to produce it."""
    east = stage.east
    topics = [workload.topics.orders for workload in stage.workloads]
    leader, follower = stage.random.sample([2, 3], k=2)
    for topic in topics:
        east.admin("reassign", topic, leader, follower)

    progress(f"shutting down broker {follower} of east")
    east.shut_down(follower)
    stage.work(seconds=4)
    stage.stop_applications()
    stage.wait_for_copies()

    progress(f"killing broker {leader} of east, and electing broker {follower}")
    east.kill(leader)
    east.restart(follower)
    wait_until("the loss of the leader", TIMEOUT, lambda: all(east.leaders(topic)[0] == NO_LEADER for topic in topics), 0.5)
    for topic in topics:
        east.admin("elect-unclean", topic)
    east.restart(leader)
    for workload in stage.workloads:
        assert workload.judge(east.as_admin).lost(), f"the election has removed no record of {workload.topics.orders}"
    stage.truemirror.resent = stage.truemirror.workload.judge(east.as_admin).counts().other_offset

    stage.start_applications()
    stage.work()
    stage.look("after the election")

    orders = stage.truemirror.workload.topics.orders
    stage.with_tool(stage.truemirror, partial(stage.truemirror.wait_for_finding, stage.west, "partition-failed"))
    stage.recover_blocked_topics()
    stage.replay([orders])
    stage.switch()
    stage.judge("Unclean election", SourceData.REWRITTEN)


def retention(stage: Stage) -> None:
    """While the link is cut, retention deletes all records of `orders` on east. Only those that had not been copied count as lost."""
    topics = cut_link_before_deleting_orders(stage)
    stage.start_applications()
    stage.work()
    stage.stop_applications()

    progress("letting the orders expire")
    for topic in topics:
        stage.east.admin("set-config", topic, "retention.ms", 1)
    logs = [stage.east.cluster.ends(PARTITIONS, topic) for topic in topics]
    wait_until("the deletion of the orders", TIMEOUT, lambda: all(log.look(EARLIEST) == log.look() for log in logs), 0.5)
    for topic in topics:
        stage.east.admin("set-config", topic, "retention.ms", WEEK_MS)

    stage.start_applications()
    stage.restore_link()
    stage.work()
    stage.wait_for_copies()
    stage.look("the link is back")
    stage.switch()
    stage.judge("Retention overtakes the copy", SourceData.GONE)


def recreated_topic(stage: Stage) -> None:
    """While the link is cut, `orders` is deleted on east, is created again, and grows beyond its old end offsets. This is the worst case,
    because a consumer gets no out-of-range error. Only records of the new topic can count as lost. truemirror replaces the old copy. It
    waits for `recover` if a group had not consumed all of the old orders, because that looks like an accident."""
    topics = cut_link_before_deleting_orders(stage)
    old_orders = max(workload.progress()[workload.topics.orders] for workload in stage.workloads)

    progress("deleting the orders, and creating their topic again")
    for topic in topics:
        stage.east.cluster.delete_topic(topic)
        stage.create_topic(topic, {})
    stage.start_applications()
    stage.work(seconds=1.2 * old_orders / ORDERS_PER_SECOND)

    stage.restore_link()
    stage.with_tool(stage.mirrormaker, partial(stage.mirrormaker.workload.wait_for_copy, stage.west.as_admin))
    stage.look("the link is back")

    stage.recover_blocked_topics()
    stage.switch()
    stage.judge("Recreated topic", SourceData.REWRITTEN)


def ordinary_week(stage: Stage) -> None:
    """Nothing fails. CI jobs create and delete topics, one of them twice under the same name. A topic is retired, and another is recreated
    with fewer partitions. A Kafka Streams application is reset with Kafka's tool, and builds its state again. Prometheus evaluates the
    shipped alert rules until the slowest critical one could have fired. A topic is stale if its number of records differs on the standby."""
    pager = Pager([hosts[0].http_port for hosts in stage.truemirror.hosts.values()], stage.directory)
    teams = {copier: Team(copier.workload, stage.east, stage.west, stage.programs, stage.directory) for copier in stage.copiers}

    for event in Team.WEEK:
        progress(str(event.__doc__))
        for team in teams.values():
            event(team)
        for copier, team in teams.items():
            stage.with_tool(copier, team.wait_for_new_topics)
        stage.work()

    progress("waiting for alerts")
    stage.work(seconds=pager.SLOWEST_ALERT_SECONDS)
    stage.recover_blocked_topics()
    alerts = pager.critical_alerts()

    for copier in stage.copiers:
        stale = teams[copier].stale_topics()
        if copier is stage.truemirror:
            text = f"{counted('critical alerts', alerts)}; manual commands: {stage.chapter.manual_commands}"
            if alerts or stale or stage.chapter.manual_commands:
                stage.chapter.tools_with_broken_promises.add(copier.name)
        else:
            text = "no shipped alert rules; manual commands: 0"
        stage.chapter.add_summary("the end of the week", copier.name, f"{text}; {counted('stale topics', stale)}")

    stage.look("the end of the week")
    stage.switch()
    stage.judge("Ordinary week", SourceData.INTACT)


def counted(noun: str, names: list[str]) -> str:
    return f"{noun}: {len(names)}" + (f" ({', '.join(f'`{name}`' for name in names)})" if names else "")


def planned_switch(stage: Stage) -> None:
    """Nothing fails. The applications move to west, and then back to east."""
    stage.look("normal operation")
    stage.switch()
    stage.judge("Planned switch", SourceData.INTACT)

    stage.go_on_without_mirrormaker()
    stage.start_applications()
    stage.switch()
    stage.judge("Planned switch: failback", SourceData.INTACT)


def disaster(stage: Stage) -> None:
    """The link fails, and a few seconds later all processes at east are killed. The applications fail over to west. When east returns with
    its disks, truemirror repairs it, the operator replays the rescued records, and the applications switch back."""
    stage.destroy_active_site()
    stage.fail_over()
    stage.judge("Disaster: failover", SourceData.GONE)

    stage.go_on_without_mirrormaker()
    stage.bring_back_standby()
    replay_input(stage)
    stage.switch()
    stage.judge("Disaster: replay and failback", SourceData.INTACT)


def two_disasters(stage: Stage) -> None:
    """East dies and returns in the same way. Before anything is replayed, west dies too, and the applications fail over to east. When west
    is back, the operator replays the records of both disasters, and the applications switch to west."""
    stage.destroy_active_site()
    stage.fail_over()
    stage.judge("Two disasters: first failover", SourceData.GONE)

    stage.go_on_without_mirrormaker()
    stage.bring_back_standby()
    stage.destroy_active_site()
    stage.fail_over()
    stage.judge("Two disasters: second failover", SourceData.GONE)

    stage.bring_back_standby()
    replay_input(stage)
    stage.switch()
    stage.judge("Two disasters: replay and switch", SourceData.INTACT)


def cut_link_before_deleting_orders(stage: Stage) -> list[str]:
    """Both tools first copy all orders so far, so it is no loss when these are deleted. Returns the topics."""
    stage.stop_applications()
    stage.wait_for_copies()
    stage.cut_link()

    # A Fetch request that is still waiting at the broker would deliver the next records once the link is back. They would be copied and
    # then expire, which the judge cannot tell from a loss. Brokers do not show when such a request ends.
    time.sleep(4 * FETCH_MAX_WAIT_SECONDS)

    for workload in stage.workloads:
        workload.ledger.mark_deleted(workload.topics.orders)
    return [workload.topics.orders for workload in stage.workloads]


def replay_input(stage: Stage) -> None:
    """The runbook leaves out topics whose records an application computes again, which here are the invoices."""
    topics = stage.truemirror.workload.topics
    stage.replay([topics.orders, topics.payments, topics.accounts])


class Scenario(NamedTuple):
    play: Callable[[Stage], None]
    brokers: int = 1
    disks: int = 1


class OwnSetup(NamedTuple):
    """A scenario that starts its own sites and applications."""

    play: Callable[[Programs, Chapter, Path], None]


SCENARIOS: dict[str, Scenario | OwnSetup] = {
    "kills-and-freezes": Scenario(kills_and_freezes),
    "leader-death": Scenario(leader_death, brokers=3),
    "failed-disk": Scenario(failed_disk, brokers=3, disks=2),
    "cut-link": Scenario(cut_link),
    "unclean-election": Scenario(unclean_election, brokers=3),
    "retention": Scenario(retention),
    "recreated-topic": Scenario(recreated_topic),
    "ordinary-week": Scenario(ordinary_week),
    "planned-switch": Scenario(planned_switch),
    "disaster": Scenario(disaster),
    "two-disasters": Scenario(two_disasters),
    "one-address": OwnSetup(one_address),
    "one-address-without-setting": OwnSetup(one_address_without_setting),
}
