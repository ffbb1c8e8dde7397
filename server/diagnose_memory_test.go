package server

import "testing"

func TestDiagnoseMemory(t *testing.T) {
	t.Parallel()
	const locked, unlocked, swap, noSwap = "VmLck:\t 1300 kB\n", "VmLck:\t 0 kB\nVmPin:\t 4 kB\n", "SwapTotal: 1000 kB\n", "SwapTotal: 0 kB\n"
	for files, want := range map[[2]string]Result{
		{locked, swap}: Passed, {unlocked, noSwap}: Passed, {"", noSwap}: Passed,
		{unlocked, swap}: Warning, {unlocked, ""}: Warning, {"", swap}: Skipped,
	} {
		var f findings
		if f.addMemory(files[0], files[1]); f.all[0].Result != want {
			t.Errorf("%q: got %v, want %s", files, f.all, want)
		}
	}
}
