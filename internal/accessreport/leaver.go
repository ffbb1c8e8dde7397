package accessreport

import (
	"cmp"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// The headings of a leaver's report.
const (
	Credentials  = "Read or written, and not replaced since"
	Settings     = "Settings, which usually need no replacement"
	StillReads   = "Can still read"
	OtherRemains = "Remains"
)

// CredentialsOf returns the fields of a secret that are no settings, and whether it has
// credentials. A secret whose fields could not be compared has some.
func CredentialsOf(k *conclavev1.KnownSecret) (fields []string, some bool) {
	fields = slices.DeleteFunc(slices.Clone(k.Fields), func(name string) bool { return slices.Contains(k.Settings, name) })
	return fields, len(fields) > 0 || len(k.Fields) == 0
}

// IsOwnAccess reports whether the person has some access through their own login.
func IsOwnAccess(x *conclavev1.RemainingAccess) bool {
	return x.Kind == "role" || x.Kind == "share" || x.Kind == "policy"
}

// Remains returns the access that the person still has, and what else they can use or have set up.
func Remains(r *conclavev1.MemberReport) (reads, other []string) {
	for _, x := range r.Remains {
		text := cmp.Or(x.Summary, x.Detail) // 0.7.0 sends no summary
		if IsOwnAccess(x) {
			reads = append(reads, text)
		} else {
			other = append(other, text)
		}
	}
	return reads, other
}

// Step is a part of what a leaver's report leaves to do.
type Step struct {
	Heading  string
	Commands []string
	// ForOperator says that another person runs the commands.
	ForOperator bool
}

// Steps begins with the remaining access, through which the person could read new values.
func Steps(r *conclavev1.MemberReport) []Step {
	own, operator := Step{Heading: "Revoke what remains"}, Step{Heading: "Ask an operator to run (with --context ops, if they use that flag)", ForOperator: true}
	for _, x := range r.Remains {
		step := &own
		if x.NeedsOperator {
			step = &operator
		}
		if x.Command != "" && !slices.Contains(step.Commands, x.Command) {
			step.Commands = append(step.Commands, x.Command)
		}
	}
	replace := Step{Heading: "Revoke each credential at its issuer, and store a new one"}
	for _, k := range r.Read {
		replace.Commands = append(replace.Commands, k.Commands...)
	}
	return slices.DeleteFunc([]Step{own, operator, replace}, func(s Step) bool { return len(s.Commands) == 0 })
}
