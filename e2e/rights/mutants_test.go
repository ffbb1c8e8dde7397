//go:build accept && linux

package rights

// mutants are what a world gets wrong on purpose, one at a time: the check must notice each of them
// soon.
var mutants = []string{
	"a deny counts for nothing",
	"the earlier wildcard counts",
	"rules outlive their expiration",
	"a policy for one environment is for all",
	"answers need not be wrapped",
	"denied parameters pass",
	"other parameters pass",
	"required parameters may be missing",
	"values widen templates",
	"a token outlives its parent",
	"a token outlives the certificate that made it",
	"a token outlives its role",
	"tokens of a role outlive that all of them end",
	"a token outlives its entity",
	"disabled entities go on",
	"renewals know no maximum",
	"networks count for nothing",
	"children work from other networks",
	"children need no certificate",
	"orphans are free of their maker's entity",
	"renewals forget the role",
	"tokens keep a removed policy",
	"a bound token needs no certificate",
	"a revoked certificate goes with its token",
	"anybody gives any policy",
	"anybody gives entities anything",
	"a child leaves out a policy that forbids",
	"groups in groups count for nothing",
	"locked namespaces answer",
}

// broken says whether the world gets this wrong.
func (w *world) broken(what string) bool { return w.mutant == what }

// notices says whether a mutant answers otherwise than the product has.
func (s sequence) notices(mutant string) bool {
	w := newWorld(mutant)
	for i, step := range s.steps {
		if !step.expect(w).same(s.got[i]) {
			return true
		}
	}
	return false
}
