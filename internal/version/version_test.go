package version

import (
	"runtime/debug"
	"testing"
)

// One commit reported three versions, depending on how it was built.
func TestEveryBuildReportsTheSameNumber(t *testing.T) {
	t.Parallel()
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef0123"}
	for _, c := range []struct {
		path, version string
		settings      []debug.BuildSetting
		want          string
	}{
		{module, "(devel)", nil, Number},
		{module, "v0.0.0-20261224100000-0123456789ab", nil, Number + "+0123456"},
		{module, "(devel)", []debug.BuildSetting{revision}, Number + "+0123456"},
		{module, "(devel)", []debug.BuildSetting{revision, {Key: "vcs.modified", Value: "true"}}, Number + "+0123456.dirty"},
		{"example.com/other", "v1.0.0", []debug.BuildSetting{revision}, Number},
	} {
		if got := of(&debug.BuildInfo{Main: debug.Module{Path: c.path, Version: c.version}, Settings: c.settings}); got != c.want {
			t.Errorf("%v: got %s", c, got)
		}
	}
}

func TestCompare(t *testing.T) {
	t.Parallel()
	ordered := []string{"0.0.0-20261224100000-0123456789ab", "0.1.0-dev", "0.1.0", "0.3.0-dev+fffffff", "0.3.0+0000000", "0.10.0", "1.0.0"}
	for i, later := range ordered[1:] {
		if Compare(ordered[i], later) >= 0 || Compare(later, ordered[i]) <= 0 {
			t.Errorf("%s does not precede %s", ordered[i], later)
		}
	}
	if Compare(Number+"+0123456", Number) != 0 {
		t.Error("the commit affects the order")
	}
}
