package scan

import "testing"

func TestProgressLine(t *testing.T) {
	t.Parallel()
	for want, got := range map[string]string{
		"Scanning: 20 KiB": progressLine(3, 0, 20<<10),
		"[===============               ]  50%  4 of 8  12 MiB": progressLine(4, 8, 12<<20),
		"[==============================] 100%  8 of 8  1 B":    progressLine(9, 8, 1),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
