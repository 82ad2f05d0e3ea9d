"""Sends the same requests to Apache Kafka and to Ottla, and compares the answers field by field: every promised API in every version, with valid, invalid and
unusual requests.

    compare.py --start                    starts both brokers itself
    compare.py --cluster                  starts a cluster of both (clusters.py), for scenarios with several replicas or roles
    compare.py --start --acls             starts both with an authorizer, for scenarios about what clients may do
    compare.py --start --old              the versions that Kafka 4 has dropped, compared with Kafka 3.9
    compare.py --oracle H:P --ottla H:P   uses running brokers
    compare.py --self-check               compares Kafka with Kafka. Each difference needs a rule in wire/normal.py, or a scenario that is less random
    compare.py ... --prove                then also changes every field of the second broker's answers, one at a time. The comparison must notice each change
    compare.py ... --alter Produce:BaseOffset   changes this field in the second broker's answers. The table must show it

With --start and --cluster, Kafka's answers come from recordings (recordings.py). Kafka starts only if one is missing or disagrees with Ottla.

Prints a table of APIs and versions, then each difference with its path and both values. The exit code is 0 if permitted.toml lists all differences.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import copy
import dataclasses
import functools
import json
import pathlib
import sys
import uuid

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))

import recordings  # noqa: E402
import scenarios  # noqa: E402
from playing import KafkaRecordings, Played, Target, normalised, play, started  # noqa: E402
from wire.difference import Difference, Permitted, differences  # noqa: E402
from wire.normal import State, normalise  # noqa: E402
from wire.schema import NO_VERSIONS, within  # noqa: E402


@dataclasses.dataclass
class Outcome:
    """The result of one scenario at one version: the compared steps, or why it did not finish."""

    scenario: scenarios.Scenario
    version: int
    oracle: Played
    other: Played
    is_from_recording: bool = False
    steps: list = dataclasses.field(default_factory=list)
    differences: list = dataclasses.field(default_factory=list)
    transcript: list = dataclasses.field(default_factory=list)

    def places(self, permitted: Permitted) -> set[tuple[str, str, str]]:
        """Where the brokers differ without permission."""
        return {(d.api, d.label, d.path) for d in self.differences if permitted.reason(d) is None}


def other_value(value):
    """Another value than `value`, which no rule of wire/normal.py makes equal to it."""
    if isinstance(value, list):
        return [] if value else ["<altered>"]
    if value is None or value == "":
        return "<altered>"
    if isinstance(value, (str, bytes)):
        return None
    return -77 if value != -77 else -78


def alter(answer, name):
    """`answer` with every field `name` changed. Returns (the new answer, how many were changed)."""
    if isinstance(answer, dict):
        out, count = {}, 0
        for field, value in answer.items():
            out[field], changed = (other_value(value), 1) if field == name else alter(value, name)
            count += changed
        return out, count
    if isinstance(answer, list):
        pairs = [alter(value, name) for value in answer]
        return [value for value, _ in pairs], sum(count for _, count in pairs)
    return answer, 0


def field_names(answer):
    if isinstance(answer, dict):
        return set(answer) | set().union(*map(field_names, answer.values())) if answer else set()
    return set().union(*map(field_names, answer)) if isinstance(answer, list) else set()


def prove(outcomes):
    """Changes every field of the second broker's answers, one at a time, and checks that the comparison with the first broker's notices. Returns the fields that it
    did not notice."""
    unnoticed, tried = collections.Counter(), 0
    for outcome in outcomes:
        session = outcome.other.session
        if not session:
            continue
        state = State(session.address, session)
        for (*_, expected), step in zip(outcome.oracle.answers, session.steps, strict=False):
            seen_before = copy.deepcopy(state.seen)
            # An answer that differs already would prove nothing.
            if any(differences(step.api, expected, normalise(state, step.api, step.answer))):
                continue
            for name in sorted(field_names(step.answer)):
                changed, count = alter(step.answer, name)
                tried += bool(count)
                earlier = copy.copy(state)
                earlier.seen = copy.deepcopy(seen_before)
                if count and not any(differences(step.api, expected, normalise(earlier, step.api, changed))):
                    unnoticed[(step.api, name)] += 1
    print(f"{tried} altered answers compared, {sum(unnoticed.values())} not noticed")
    return unnoticed


def compare_live(scenario, version, oracle, other, altered):
    run_id = uuid.uuid4().hex[:6]
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        left, right = pool.map(lambda target: play(scenario, version, target, run_id), (oracle, other))
    return with_differences(Outcome(scenario, version, left, right), altered)


def compare_with_recording(scenario, version, recorded, other, altered):
    return with_differences(Outcome(scenario, version, recorded, play(scenario, version, other, recorded.run_id), is_from_recording=True), altered)


def with_differences(outcome, altered):
    """Fills in the steps, the differences and the transcript."""
    scenario, version, left, right = outcome.scenario, outcome.version, outcome.oracle, outcome.other
    steps = right.session.steps if right.session else []
    if altered and steps:
        api, _, field = altered.partition(":")
        for step in steps:
            if step.api == api:
                step.answer, _ = alter(step.answer, field)
        right.answers = normalised(right.session)
    here = lambda api, v, label, path, a, b: outcome.differences.append(Difference(api, v, scenario.name, label, path, a, b))  # noqa: E731
    if left.error or right.error:
        here(scenario.api, version, "(the scenario)", "<scenario>", left.error or "ran to its end", right.error or "ran to its end")
    for (label, api, v, expected), (*_, answer), step in zip(left.answers, right.answers, steps, strict=False):
        outcome.steps.append((api, v, label))
        if (label, api, v) != (step.label, step.api, step.version):
            here(scenario.api, version, label, "<next step>", label, step.label)
            break
        outcome.transcript.append({"scenario": scenario.name, "step": label, "api": api, "version": v, "request": step.request, "oracle": expected, "ottla": answer})
        for path, x, y in differences(api, expected, answer):
            here(api, v, label, path or "<answer>", x, y)
    return outcome


def without_chance(outcome, permitted, repeat):
    """Both brokers do work in the background, so a busy machine can change an answer. This repeats a scenario that differs on two live brokers, and keeps the
    differences that come again."""
    if not outcome.places(permitted):
        return outcome
    again = repeat()
    first, second = outcome.places(permitted), again.places(permitted)
    for d in outcome.differences:
        if (d.api, d.label, d.path) in first - second:
            when = "with the recording" if outcome.is_from_recording else "in the first of two runs"
            print(f"only {when}: {d.api} v{d.version}  {d.scenario} / {d.label}  {d.path}: {short(d.oracle)} and {short(d.other)}")
    # A run with a recording counts as the first of two only if the live brokers show the same values. The recording may be wrong, and so may a Kafka that has just
    # started.
    if outcome.is_from_recording and any(d not in outcome.differences and permitted.reason(d) is None for d in again.differences):
        return without_chance(again, permitted, repeat)
    again.differences = [d for d in again.differences if (d.api, d.label, d.path) not in second - first]
    return again


def compare_all(work, oracle, other, stored, permitted, args):
    """Compares each (scenario, version) of `work`. `oracle()` starts the first broker when it is first called. `stored` is None if recordings do not apply."""
    recorded = {w: stored and stored.read(*w) for w in work}
    if not all(recorded.values()):
        oracle()

    def live(w):
        outcome = compare_live(*w, oracle(), other, args.alter)
        # A scenario that failed or timed out has a difference, but an entry of permitted.toml might cover it.
        if stored and not outcome.oracle.error and not outcome.places(permitted):
            stored.write(*w, outcome.oracle)
        return outcome

    def first(w):
        return compare_with_recording(*w, recorded[w], other, args.alter) if recorded[w] else live(w)

    together = [w for w in work if not w[0].alone]
    with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        firsts = list(pool.map(first, together))
    outcomes = [without_chance(outcome, permitted, functools.partial(live, w)) for w, outcome in zip(together, firsts, strict=True)]
    return outcomes + [without_chance(first(w), permitted, functools.partial(live, w)) for w in work if w[0].alone]


def spans(versions):
    """[3, 4, 5, 9] -> '3-5,9'."""
    out = []
    for v in sorted(versions):
        if out and out[-1][1] == v - 1:
            out[-1][1] = v
        else:
            out.append([v, v])
    return ",".join(str(a) if a == b else f"{a}-{b}" for a, b in out)


def short(value, width=160):
    text = value if isinstance(value, str) else json.dumps(value, default=str)
    return text if len(text) <= width else text[:width] + "…"


def report(outcomes, permitted, names, promised):
    """Prints the table and the differences. Returns how many are not permitted."""
    compared, found = collections.Counter(), collections.Counter()
    details, allowed = collections.OrderedDict(), collections.Counter()
    for outcome in outcomes:
        for api, version, _ in outcome.steps:
            compared[(api, version)] += 1
        for d in outcome.differences:
            reason = permitted.reason(d)
            if reason:
                allowed[reason] += 1
                continue
            found[(d.api, d.version)] += 1
            details.setdefault((d.api, d.scenario, d.label, d.path, short(d.oracle), short(d.other)), []).append(d.version)
    width = max(map(len, promised))
    for api, (low, high) in promised.items():
        cells = [f"{v}:{'not asked' if not compared[(api, v)] and not found[(api, v)] else f'DIFFERS({found[(api, v)]})' if found[(api, v)] else 'same'}" for v in range(low, high + 1)]
        print(f"{api:{width}}  {'  '.join(cells)}")
    for (api, scenario, label, path, oracle, other), versions in details.items():
        print(f"\nFAIL {api} v{spans(versions)}  {scenario} / {label}  {path}\n      {names[0]}: {oracle}\n      {names[1]}: {other}")
    for reason, count in allowed.items():
        print(f"\npermitted {count} times: {reason}")
    total = sum(compared.values())
    unasked = [f"{api} v{v}" for api, (low, high) in promised.items() for v in range(low, high + 1) if not compared[(api, v)]]
    print(f"\n{total} answers compared, {sum(found.values())} fields differ ({len(details)} kinds), {sum(allowed.values())} permitted, {len(unasked)} of the promised versions not asked")
    return sum(found.values())


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--oracle", default="127.0.0.1:9093")
    parser.add_argument("--ottla", default="127.0.0.1:9092")
    parser.add_argument("--start", action="store_true")
    parser.add_argument("--cluster", action="store_true", help="start a cluster of both, and run the scenarios that need one")
    parser.add_argument("--acls", action="store_true", help="run the scenarios that need an authorizer; with --start, the brokers get one")
    parser.add_argument("--old", action="store_true", help="the versions that Kafka 4 has dropped; the reference is Kafka 3.9")
    parser.add_argument("--newest", action="store_true", help="only the newest version of each scenario")
    parser.add_argument("--live", action="store_true", help=recordings.LIVE_HELP)
    parser.add_argument("--self-check", action="store_true")
    parser.add_argument("--prove", action="store_true")
    parser.add_argument("--alter", metavar="API:FIELD")
    parser.add_argument("--api", action="append", help="only scenarios of this API (may be repeated)")
    parser.add_argument("--scenario", action="append", help="only scenarios whose name contains this (may be repeated)")
    parser.add_argument("--jobs", type=int, default=3, help="scenarios at the same time (default 3)")
    parser.add_argument("--transcript", metavar="FILE", help="write every step, as JSON lines with both normalised answers")
    parser.add_argument("--no-permitted", action="store_true", help="show the permitted differences too")
    args = parser.parse_args()

    nodes = 3 if args.cluster else 1
    chosen = [s for s in scenarios.load() if s.nodes == nodes and s.acls == args.acls and (not args.api or s.api in args.api) and (not args.scenario or any(t in s.name for t in args.scenario))]
    reference, promised, intended = ("kafka3", scenarios.DROPPED, "permitted-3.toml") if args.old else ("kafka", scenarios.PROMISED, "permitted.toml")
    versions = {s: [v for v in s.versions if within(v, promised.get(s.api, NO_VERSIONS))] for s in chosen}
    work = [(s, v) for s in chosen for v in versions[s] if not args.newest or v == max(versions[s])]
    if not work:
        sys.exit("no scenario chosen")
    permitted = Permitted("/dev/null" if args.no_permitted or args.self_check else HERE / intended)
    starts = args.start or args.cluster or args.self_check
    stored = KafkaRecordings(args.cluster, args.acls, args.live, args.old) if starts and not args.self_check else None
    with contextlib.ExitStack() as running:
        def target(kind, address):
            return running.enter_context(started(kind, args.cluster, args.acls)) if starts else Target(address)

        other = target(reference if args.self_check else "ottla", args.ottla)
        outcomes = compare_all(work, functools.cache(lambda: target(reference, args.oracle)), other, stored, permitted, args)
    if args.transcript:
        with open(args.transcript, "w") as file:
            for outcome in outcomes:
                file.writelines(json.dumps(step, default=lambda v: v.hex() if isinstance(v, bytes) else str(v)) + "\n" for step in outcome.transcript)
    bad = report(outcomes, permitted, ("kafka", "kafka too" if args.self_check else "ottla"), promised)
    if stored:
        print(f"Kafka's answers came from recordings in {sum(outcome.is_from_recording for outcome in outcomes)} of {len(outcomes)} scenarios, counting each version")
    if args.prove:
        unnoticed = prove(outcomes)
        for (api, name), count in sorted(unnoticed.items()):
            print(f"not noticed: {api} {name}, {count} times")
        bad += len(unnoticed)
    if not (args.api or args.scenario or args.cluster or args.acls):
        # Whole files of scenarios need several brokers, or an authorizer.
        left_out = tuple({s.name.partition(".")[0] for s in scenarios.REGISTERED} - {s.name.partition(".")[0] for s in chosen})
        for entry in permitted.unused():
            if entry.get("step", "").startswith(left_out):
                continue
            print(f"{intended}: nothing differs any more by this entry: {entry['api']} {entry['path']} ({entry['reason']})")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
