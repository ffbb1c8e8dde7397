package variables

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// promote copies variables from another environment, and sets r.promoted.
func (r *request) promote(to config, after set, in *conclavev1.ChangeVariablesRequest) error {
	if r.proposed != nil {
		r.promoted = in.Promote
		maps.Copy(after, setOf(r.proposed.Promoted))
		return nil
	}
	from, err := r.find(in.From)
	if err != nil {
		return err
	}
	if err := r.checkRequirements(from, to); err != nil {
		return err
	}
	source, err := r.read(from, 0)
	if err != nil {
		return err
	}
	skipped := map[string]string{}
	for _, name := range in.Promote {
		if !source[name].isSet() {
			return cmp.Or[error](r.errPromotesShared(name, from, to, after), fault.New(fault.NotFound, "%s has no variable %s; see '%s'", from, name, from.scope().Command("env list")))
		}
		why, err := r.whyNotCopied(name, source[name], after[name], from, to, in.KeepReferences)
		if why != "" {
			skipped[name] = why
		}
		if err != nil {
			return err
		}
	}
	r.promoted = nil
	for _, name := range in.Promote {
		for _, p := range source[name].reference.GetParts() {
			lacksTarget := p.Path == "" && skipped[p.Field] != "" && !after[p.Field].isSet()
			if lacksTarget && skipped[name] == "" {
				skipped[name] = "refers to " + p.Field + "; promote it again when " + path.Base(to.app) + " has that variable"
			}
		}
		if skipped[name] == "" {
			after[name], r.promoted = source[name], append(r.promoted, name)
		}
	}
	return cmp.Or(r.reportSkipped(skipped, in), r.checkBase(from, r.promoted, source, in.FromVersion))
}

// errPromotesShared returns nil unless the source gets a variable from a shared set.
func (r *request) errPromotesShared(name string, from, to config, present set) error {
	shared := r.supplierOf(from, name)
	if shared == "" {
		return nil
	}
	promote, own := "env promote %s --to %s", "env set %s"
	if !r.may(policy.Update, to.in("data")) {
		promote, own = promote+" --propose REASON", own+" --propose REASON"
	}
	steps := "'" + advice.For(shared, path.Base(from.app), "").Command(promote, name, path.Base(to.app)) + "'"
	if !present[shared].isSet() {
		steps += ", and then a developer of " + path.Base(to.app) + " runs '" + to.scope().Command("env include %s", shared) + "'"
	}
	return fault.New(fault.Precondition, "%s comes from the shared set %s. To copy it there, run %s. To give only this service a value, run '%s'", name, shared, steps, to.scope().Command(own, name))
}

func (r *request) reportSkipped(skipped map[string]string, in *conclavev1.ChangeVariablesRequest) error {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(skipped)) {
		lines, r.notes = append(lines, name+" "+skipped[name]), append(r.notes, "skipped "+name+", which "+skipped[name])
	}
	switch {
	case lines == nil:
	case !in.KeepReferences:
		return invalid("%s", strings.Join(lines, "\n"))
	case in.RejectSkips:
		return invalid("nothing was copied, because these variables cannot be; to copy the others, add --allow-incomplete:\n%s", strings.Join(lines, "\n"))
	}
	return nil
}

// whyNotCopied says why a value cannot replace the present one of another environment, and what to
// do instead. It is empty if the value can. Unless the request skips variables, keepScheduled
// explains a schedule of the destination.
func (r *request) whyNotCopied(name string, v, present value, from, to config, skips bool) (string, error) {
	source, destination := path.Base(from.app), path.Base(to.app)
	if isRotated, err := r.isRotated(present); err != nil || isRotated && skips {
		return "has its own schedule in " + destination, err
	}
	i := slices.IndexFunc(v.reference.GetParts(), func(p *conclavev1.ReferencePart) bool { return p.Path != "" })
	if i < 0 {
		return "", nil
	}
	set := "env set %s"
	if !r.may(policy.Update, to.in("data")) {
		set += " --propose REASON"
	}
	ownValue := fmt.Sprintf("give %s its own value with '%s'", destination, to.scope().Command(set, name))
	if present.isSet() {
		ownValue = destination + " keeps its own value"
	}
	target := strings.NewReplacer("/"+source+"/", "/"+destination+"/", "."+source+".", "."+destination+".").Replace(reference.Target(v.reference.Parts[i]))
	if role, _, _ := strings.Cut(target, "#"); v.reference.Parts[i].Kind != "" {
		return fmt.Sprintf("comes from a role of %s; run \"%s\", or use that role with --ref", source, to.scope().Command(set+" --from %s", name, role)), nil
	}
	if record, err := r.scheduleAt(reference.PlaceOf(v.reference.Parts[i])); err != nil || record != nil {
		return "belongs to a schedule of " + source + "; " + ownValue, err
	}
	return fmt.Sprintf("refers to a secret of %s; %s. If ${%s} exists, --ref can refer to it", source, ownValue, target), nil
}

// isRotated reports whether a schedule changes a part of a value.
func (r *request) isRotated(v value) (bool, error) {
	for _, p := range v.reference.GetParts() {
		if p.Path == "" {
			continue
		}
		record, err := r.scheduleAt(reference.PlaceOf(p))
		if err != nil || rotation.Changes(record, p.Field) && !record.Stopped {
			return err == nil, err
		}
	}
	return false, nil
}
