package schedule

import (
	"os"
	"strings"
	"testing"
	"time"
)

const layout = "2006-01-02T15:04Z"

// TestTimes holds the schedules against a table that was worked out without this package.
func TestTimes(t *testing.T) {
	t.Parallel()
	table, err := os.ReadFile("testdata/times.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(table)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		row := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		t.Run(row[0]+" after "+row[1], func(t *testing.T) {
			s, err := Parse(row[0])
			if err != nil {
				t.Fatal(err)
			}
			at, err := time.Parse(layout, row[1])
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for range strings.Fields(row[2]) {
				before := at
				at = s.Next(before)
				got = append(got, at.UTC().Format(layout))
				if again := s.Next(at.Add(-1)); !again.Equal(at) {
					t.Errorf("just before %v the next time is %v", at.UTC(), again.UTC())
				}
				if !s.Open(at, time.Minute) || !s.Open(at.Add(time.Minute-1), time.Minute) {
					t.Errorf("the window of %v is not open", at.UTC())
				}
				if at.Sub(before) > time.Minute && s.Open(at.Add(-1), time.Second) {
					t.Errorf("the window of %v is open too early", at.UTC())
				}
			}
			if got := strings.Join(got, " "); got != row[2] {
				t.Errorf("got  %s\nwant %s", got, row[2])
			}
		})
	}
}

func TestOpen(t *testing.T) {
	t.Parallel()
	s, err := Parse("0 3 * * *")
	if err != nil {
		t.Fatal(err)
	}
	three := time.Date(2026, 12, 24, 3, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		after, window time.Duration
		open          bool
	}{
		{0, time.Hour, true},
		{59 * time.Minute, time.Hour, true},
		{time.Hour, time.Hour, false},
		{-1, time.Hour, false},
		{-1, 24 * time.Hour, true}, // that of the day before
		{0, 0, false},
	} {
		if got := s.Open(three.Add(tt.after), tt.window); got != tt.open {
			t.Errorf("%v after its time, with a window of %v: open is %v", tt.after, tt.window, got)
		}
	}
}

func TestInvalid(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", "0 3 * *", "0 3 * * * *", "60 3 * * *", "0 24 * * *", "0 3 32 * *", "0 3 * 13 *", "0 3 * * 8", "0 3 * * someday", "@daily",
		", 3 * * *", "0 3 30 2 *", "0 3 31 4,6,9,11 *", "0 3 L * *", strings.Repeat("0,", 200) + "0 3 * * *",
		"CRON_TZ=Europe/Nowhere 0 3 * * *", "CRON_TZ=Local 0 3 * * *", "CRON_TZ= 0 3 * * *", "TZ=../zone 0 3 * * *", "CRON_TZ=UTC",
		"TZ=UTC TZ=Europe/Berlin 0 3 * * *", "CRON_0 3 * * *",
	} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}

func FuzzSchedule(f *testing.F) {
	f.Add("0 3 * * SAT", int64(0))
	f.Add("CRON_TZ=Europe/Berlin */5 1-3 1,2 * 0", int64(1_761_440_400))
	f.Add("TZ=Pacific/Apia 30 2 29 2 *", int64(1_325_203_200))
	f.Fuzz(func(t *testing.T, text string, after int64) {
		s, err := Parse(text)
		if err != nil {
			return
		}
		at := time.Unix(after%(1<<34), 0)
		if next := s.Next(at); !next.After(at) || !s.Open(next, time.Second) {
			t.Errorf("%q after %v is %v", text, at, next)
		}
	})
}

func BenchmarkNext(b *testing.B) {
	for _, text := range []string{"CRON_TZ=Europe/Berlin 0 3 * * *", "CRON_TZ=Europe/Berlin 0 3 29 2 *"} {
		b.Run(text, func(b *testing.B) {
			s, err := Parse(text)
			if err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				s.Next(time.Unix(1_800_000_000, 0))
			}
		})
	}
}
