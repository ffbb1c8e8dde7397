package upgradesteps

import (
	"strings"
	"testing"
)

func TestOnlyStepsOfTheNextReleaseCount(t *testing.T) {
	const text = "# Changelog\n\n## 2.0.0 (unreleased)\n\n### Upgrade steps\n\n- Replace `app token` and `KV.Destroy`; plain words.\n\n" +
		"### Fixed\n\n- `fixed`\n\n## 1.0.0 (commit 1234abcd)\n\n### Upgrade steps\n\n- `earlier`\n"
	for name, want := range map[string]bool{
		"app token": true, "KV.Destroy": true, "Destroy": false, "app tok": false, "plain": false, "fixed": false, "earlier": false,
	} {
		if got := stepsIn(text).Names(name); got != want {
			t.Errorf("Names(%q) = %v", name, got)
		}
	}
	if steps := stepsIn(strings.Replace(text, "unreleased", "commit 5678abcd", 1)); steps != "" {
		t.Errorf("the steps of a release excuse later breaks: %q", steps)
	}
}
