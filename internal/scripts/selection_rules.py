"""Disables each rule of worker selection in turn, and fails if the package's tests do not notice.

    selection_rules.py

A rule is an expression in coordinator/internal/selection, and the value that disables it. The script
builds the tests once, with a switch around each expression, and changes no file.
"""

import json
import os
import pathlib
import subprocess
import tempfile

PACKAGE = pathlib.Path(__file__).resolve().parents[2] / "coordinator/internal/selection"

# In each text, the expression is between « and ». The rest only locates it.
RULES = [
    ("(1 + «s.cfg.Audit»)", "0"),
    ("if len(links) == 0 && «started»", "false"),
    ("link = «usualLink»", "steptime.Link{}"),
    ("if «speed == 0» ||", "false"),
    ("|| «usual.includes(speed)»", "false"),
    ("&& «peak <= u.mean»", "true"),
    ("return «!slower» &&", "true"),
    ("&& «!faster»", "true"),
    ("slow := «w.DelaysMeasurement(g.reviewedAt, g.peers)»", "false"),
    ("|| «w.LinkOverdue(g.reviewedAt)»", "false"),
    ("suffices := «g.degraded»", "true"),
    ("(«measured» || slow)", "false"),
    ("if «slices.ContainsFunc(g.Members, isAwaited)»", "false"),
    ("sudden := «g.jumped»", "false"),
    ("«g.steps >= g.suddenAt»", "true"),
    ("«s.cfg.StateSize <= maxSteadyState»", "true"),
    ("return «w.Link.RoundTrip >= longRoundTrip»", "true"),
    ("g.jumped = «g.steps > 2»", "true"),
    ("max(observed, «g.lastWait»)", "0"),
    ("; «!measured && g.degraded»", "false"),
    ("if «observed > allReduceSlack*g.slowReduce»", "false"),
    ("«allReduceSlack*observed < g.slowReduce»", "false"),
    ("if «g.reduces.isFull()» &&", "true"),
    ("&& «observed > longestExplained»", "false"),
    ("if «g.steps >= g.remeasureAt»", "true"),
    ("g.anchor = «s.bestConnected()»", "g.Members[0]"),
    ("if «anyLinkPending(g.Members, anchor)»", "false"),
    ("s.describe(candidates, «anchor»)", "g.peers"),
    ("if «factor < 1»", "false"),
    ("if «g.anchor != nil»", "false"),
    ("«in.InFlight > 0»", "true"),
    ('&& «g.ending == ""»', "true"),
    ("«s.timing.steps >= s.spareOf(w).trialAt»", "true"),
    ("«s.pairTime(link) <= max(quickTransfer, s.timing.Step)»", "true"),
    ("if «slowLink» ||", "false"),
    ("|| «hasTurn»", "false"),
    ("if «s.slowdown(w) > sameSpeed»", "false"),
    ("if «g.Members[i].IsIdle()»", "false"),
    ("max(rareRechecks, «int(delay.Seconds()/idleShare/recheckInterval.Seconds())»)", "0"),
    ("if «history.wasSlow»", "false"),
    ("«s.slowdown(w) <= sameSpeed»", "true"),
    ("; «history != nil»", "false"),
    ("downloadsInTime := «measured»", "true"),
    ("download <= max(«quickTransfer»", "0"),
    ("«left/2»", "0"),
    ("(«hasState» ||", "false"),
    ("|| «downloadsInTime»)", "true"),
    ("«s.slowdown(w) <= maxEvalSlowdown»", "true"),
    ("if «s.cfg.Resumed» {", "false"),
    ("«in.Now.Before(s.linksBy)»", "false"),
    ("if «in.NeedsAll» {", "false"),
    ("«len(candidates) < in.MinWorkers»", "false"),
    ("Required = «true»", "false"),
    ("vacancy := «len(members) < s.size»", "false"),
    ("|| «s.timing.steps == 0»", "false"),
    ("(«replacing» ||", "false"),
    ("|| «!w.LinkPending(peers)»)", "true"),
    ("(«hadTrial» ||", "true"),
    ("demoted: «true»", "false"),
    ("wasSlow: «s.slowdown(w) > clearSlowdown»", "true"),
    ("trialInterval: «trialGrowth»}", "1"),
    ('if «g.ending == ""» ||', "true"),
    ("|| «g.ending == joining»", "false"),
    ("«len(g.Members)/64»", "0"),
    ("if «in.NeedsAll» ||", "false"),
    ("«len(g.Members) < in.MinWorkers»", "false"),
    ("«slices.ContainsFunc(next.Members, s.isNewcomer)»", "false"),
    ("&& «steptime.IsNoSlower(current, next.Estimate)» {", "true"),
    ("«savedByAbandoning > joinGain»", "false"),
    ("confirmed := «degraded»", "false"),
    ("longIdle := «reason == noWork»", "false"),
    ("«current.Step() >= longStep»", "true"),
    ("lasting := «afterStep»", "false"),
    ("«savedByAbandoning > abandonGain»", "false"),
    ("case «len(next.Members) > len(g.Members)»", "false"),
    ("case «slices.ContainsFunc(leaving, (*tracker.Worker).IsIdle)»", "false"),
    ("case «len(leaving) == 0»", "false"),
]

SWITCH = """package selection

import "os"

func unless[T any](rule string, value, disabled T) T {
	if os.Getenv("DISABLED_RULE") == rule {
		return disabled
	}
	return value
}
"""


def instrument():
    """Returns the package's files with a switch around each rule."""
    sources = {path: path.read_text() for path in PACKAGE.glob("*.go") if not path.name.endswith("_test.go")}
    edits = []
    for number, (text, disabled) in enumerate(RULES):
        plain = text.replace("«", "").replace("»", "")
        found = [path for path, source in sources.items() for _ in range(source.count(plain))]
        if len(found) != 1:
            raise SystemExit(f"found {text} {len(found)} times, want once")
        at = sources[found[0]].index(plain)
        edits.append((at + text.index("«"), at + text.index("»") - 1, found[0], number, disabled))

    for start, end, path, number, disabled in sorted(edits, reverse=True):
        source = sources[path]
        sources[path] = f'{source[:start]}unless("{number}", {source[start:end]}, {disabled}){source[end:]}'
    return sources | {PACKAGE / "switch.go": SWITCH}


def main():
    with tempfile.TemporaryDirectory() as work:
        work = pathlib.Path(work)
        overlay = {}
        for path, source in instrument().items():
            (work / path.name).write_text(source)
            overlay[str(path)] = str(work / path.name)
        (work / "overlay.json").write_text(json.dumps({"Replace": overlay}))
        subprocess.run(["go", "test", "-c", "-vet=off", f"-overlay={work}/overlay.json", f"-o={work}/test"],
                       cwd=PACKAGE, check=True)
        subprocess.run([work / "test"], check=True)

        def passes(number):
            environment = os.environ | {"DISABLED_RULE": str(number)}
            result = subprocess.run([work / "test", "-test.failfast"], env=environment, capture_output=True)
            return result.returncode == 0

        unnoticed = [text for number, (text, _) in enumerate(RULES) if passes(number)]
    print(f"The tests noticed {len(RULES) - len(unnoticed)} of {len(RULES)} disabled rules.", *unnoticed, sep="\n")
    raise SystemExit(bool(unnoticed))


if __name__ == "__main__":
    main()
