package scan

import (
	"cmp"
	"slices"

	"github.com/conclave-secrets/conclave/scan/internal/credfile"
	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

// suppress removes the candidates that are not reported. It counts each place once, unless another
// detector reports it.
func (j *job) suppress(src *source, text []byte, all []*candidate) []*candidate {
	deployed := j.options.Deployed || j.scope.Kind == KindHost
	for _, c := range all {
		switch {
		case deployed && c.Suppressed == rules.Weak && credfile.InUse(cmp.Or(src.format, src.Path), text, c.Start):
			c.Suppressed, c.rank = "", rankHeuristic
		case !deployed && c.Suppressed == "" && c.AllowComment:
			c.Suppressed = "allow comment"
		}
	}
	slices.SortFunc(all, func(a, b *candidate) int {
		return cmp.Or(a.Span.Start-b.Span.Start, b.rank-a.rank, cmp.Compare(a.Suppressed, b.Suppressed))
	})
	for i := 0; i < len(all); {
		reason, end := all[i].Suppressed, all[i].End
		for i++; i < len(all) && all[i].Span.Start < end; i++ {
			if end = max(end, all[i].End); all[i].Suppressed == "" {
				reason = ""
			}
		}
		if reason != "" {
			j.countSuppressed(reason)
		}
	}
	return slices.DeleteFunc(all, func(c *candidate) bool { return c.Suppressed != "" })
}

func (j *job) countSuppressed(reason string) {
	j.update(func(r *Result) { r.Suppressed[reason]++ })
}
