package collect

import (
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/span"
)

func seconds(n uint64) time.Duration { return time.Duration(min(n, engine.Century)) * time.Second }

// duration formats seconds. 0 is empty.
func duration(n uint64) string {
	if n == 0 {
		return ""
	}
	return span.String(seconds(n))
}

// timeOf returns the zero time for nil.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

func stamp(t *timestamppb.Timestamp) string { return evidencepack.Stamp(timeOf(t)) }
func unixStamp(t int64) string              { return evidencepack.Stamp(engine.UnixTime(t)) }
func date(t time.Time) string               { return t.UTC().Format(time.DateOnly) }
func list(values []string) string           { return strings.Join(values, ", ") }

func (it *item) ageInDays(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return strconv.Itoa(int(max(it.Now.Sub(t), 0) / (24 * time.Hour)))
}

func yesNo(is bool) string {
	if is {
		return "yes"
	}
	return "no"
}

func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}
