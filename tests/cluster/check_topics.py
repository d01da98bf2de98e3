"""The rules for free topics. They use the records of load_topics.py."""

from bisect import bisect_left
from collections import Counter, defaultdict
from itertools import pairwise
from posixpath import dirname

from check_sessions import select, shorten
from history import OK

# The counts that a campaign needs for every ten faults, so that idle clients fail it. All but the last two are kinds of subscriptions.
MINIMUM = {"online": 30, "offline": 30, "shared": 20, "new": 2, "wills": 4, "retained": 1, "cuts": 1}


def check_subscription(subscription, sent, arrivals, is_complete):
    """Returns the problems as (message, text), and the number of messages that had to arrive. A will counts as acknowledged with its
    CONNACK, because the load cuts each such connection."""
    kind, qos = subscription["value"]["kind"], subscription["value"]["qos"]
    copies = Counter(arrivals)
    later = {key: one for key, one in sent.items() if one["t"] > subscription["end"]}
    due = [key for key, one in later.items() if one["outcome"] == OK]
    problems = [
        (key, f"got {copies[key]} copies of")
        for key, one in sent.items()
        if copies[key] > 1 and qos == one["value"]["qos"] == 2
    ]
    by_topic = defaultdict(list)
    # The members of a group overtake each other, and so can a CONNECT that its client has given up.
    if kind not in ("shared", "wills"):
        for key in filter(later.get, copies):
            by_topic[key[0]].append(key)
    for keys in by_topic.values():
        problems += [(second, f"got {first[1]} before") for first, second in pairwise(keys) if first > second]
    if not is_complete:
        # The load was killed, or the session waits for the next run. Only a later message proves a loss then.
        due = [key for key in due if key[0] in by_topic and key <= by_topic[key[0]][-1]]
    return problems + [(key, "missed") for key in due if not copies[key]], len(due)


def check_messages(sessions, requests):
    """After its SUBACK, a session or group gets each acknowledged message and each will. The first copies of a publisher's messages
    are in order, and with QoS 2 there is no second copy."""
    problems, counts, sent, arrivals = [], Counter(), defaultdict(dict), defaultdict(list)
    for topic, messages in select(requests, "topic-publish", "topic-will").items():
        sent[dirname(topic)].update({(topic, one["value"]["number"]): one for one in messages})
    for name, notes in select(requests, "topic-message").items():
        for topic, number in (note["value"] for note in notes):
            arrivals[name, dirname(topic)].append((topic, number))
            if (topic, number) not in sent[dirname(topic)]:
                problems.append(f"{name} got {number} on {topic}, which was never sent")
    complete = select(requests, "topic-end")
    for name, subscriptions in select(requests, "topic-subscribe").items():
        # A group has one subscription for each member.
        for folder, one in {one["value"]["folder"]: one for one in subscriptions if one["outcome"] == OK}.items():
            found, count = check_subscription(one, sent[folder], arrivals.pop((name, folder), []), name in complete)
            counts[one["value"]["kind"]] += count
            problems += [
                f"{name} {text} {key[1]} on {key[0]}, sent {sessions.describe(sent[folder][key]['t'])}"
                for key, text in found
            ]
    problems += [f"{name} got messages of {folder} without a subscription" for name, folder in arrivals]
    return shorten(problems), counts


def check_retained(sessions, requests):
    """A new subscriber gets the last acknowledged retained message. The load never writes a topic while it reads it."""
    problems, count, writes = [], 0, select(requests, "topic-publish")
    for topic, reads in select(requests, "topic-retained").items():
        for read in (one for one in reads if one["outcome"] == OK):
            count += 1
            earlier = bisect_left(writes[topic], read["t"], key=lambda one: one["t"])
            last = writes[topic][earlier - 1]["value"]["number"] if earlier else None
            if read["result"] != last:
                problems.append(f"{topic} retained {read['result']} instead of {last}, {sessions.describe(read['t'])}")
    return shorten(problems), count


def check_early_wills(sessions, requests):
    """A will is not published while its client is connected to a node that runs and has contact with the majority."""
    problems, wills, arrivals = [], select(requests, "topic-will"), {}
    for note in sorted((one for one in requests if one["op"] == "topic-message"), key=lambda one: one["t"]):
        arrivals.setdefault(note["value"][0], note["t"])
    cuts = select(requests, "topic-cut")
    for topic, (cut,) in cuts.items():
        arrival = arrivals.get(topic, cut["t"])
        if arrival < cut["t"] and not sessions.is_out(cut["value"], wills[topic][0]["t"], arrival):
            problems.append(f"{topic} arrived while its client was connected, {sessions.describe(arrival)}")
    return shorten(problems), len(cuts)


def check_clients(sessions, requests):
    """No client has reported an error, and a node that runs and has contact with the majority has disconnected none."""
    errors = [(one, one["value"]) for one in requests if one["op"] == "topic-error"]
    errors += [
        (one, f"disconnected by node {one['value']}")
        for one in requests
        if one["op"] == "topic-closed" and not sessions.is_out(one["value"], one["t"], one["t"])
    ]
    return shorten([f"{one['key']}: {text}, {sessions.describe(one['t'])}" for one, text in errors])


def check_topics(sessions, requests, minimum=MINIMUM):
    """Returns the problems, and the numbers of checked messages."""
    requests = [one for one in requests if one["op"].startswith("topic-")]
    problems, counts = check_messages(sessions, requests)
    stale, counts["retained"] = check_retained(sessions, requests)
    early, counts["cuts"] = check_early_wills(sessions, requests)
    factor = max(1, len(sessions.faults) // 10)
    idle = [
        f'free topics: only {counts[kind]} messages of the kind "{kind}" were checked; {count * factor} are required'
        for kind, count in minimum.items()
        if counts[kind] < count * factor
    ]
    return problems + stale + early + check_clients(sessions, requests) + idle, dict(counts)
