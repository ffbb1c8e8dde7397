package variables

import (
	"path"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const hadSchedule = " had a schedule, so its issuer may reject the restored value"

// keepScheduled stops a change from detaching a variable from its rotated secret. It allows edits
// that keep the references.
func (r *request) keepScheduled(c config, before, after set, in *conclavev1.ChangeVariablesRequest) error {
	_, references := before.split()
	for name, part := range reference.Others(references) {
		isSameTarget := func(p *conclavev1.ReferencePart) bool {
			return reference.PlaceOf(p) == reference.PlaceOf(part) && p.Field == part.Field
		}
		if slices.ContainsFunc(after[name].reference.GetParts(), isSameTarget) {
			continue
		}
		record, err := r.scheduleAt(reference.PlaceOf(part))
		if err != nil {
			return err
		}
		if !rotation.Changes(record, part.Field) {
			continue
		}
		s := record.Settings
		isCompanion := part.Field != s.Field && len(before[name].reference.Parts) == 1
		isBound := !record.Stopped && s.App == c.app && (name == s.Name || name == path.Base(part.Path) || isCompanion)
		overlaps := !record.Stopped && s.Rotator == rotation.Overlap
		switch {
		case in.Rollback != 0 && (isBound || after[name].isSet()):
			after[name], r.notes = before[name], append(r.notes, name+" keeps its reference, because a rotation replaces its earlier values")
		case isBound && r.renamed[name] != "":
			return errScheduled(name, s)
		case isBound && len(before[name].reference.Parts) == 1: // it has no text to edit
			return fault.New(fault.Precondition, "a schedule rotates %s. To replace it, an admin must first run '%s --stop'", name, rotation.ScheduleCommand(s))
		case isBound:
			return fault.New(fault.Precondition, "a schedule rotates %s. To edit it, keep ${%s} and its other references: %s. "+
				"To replace it, an admin must first run '%s --stop'", name, reference.Target(part), c.editAdvice(name), rotation.ScheduleCommand(s))
		case in.Restore != "" && overlaps && after[name].reference == nil:
			return fault.New(fault.Precondition, "a schedule rotates the password in %s, and revokes its earlier values. To edit it, keep its references: %s", name, c.editAdvice(name))
		case in.Restore != "" && !slices.Contains(r.notes, name+hadSchedule):
			r.notes = append(r.notes, name+hadSchedule)
		}
	}
	return nil
}

// notePostponed warns of a written change that keeps a schedule from rotating, as a new address
// does.
func (r *request) notePostponed(targets []reference.Place) error {
	seen := map[reference.Place]bool{}
	for _, at := range targets {
		if seen[at] {
			continue
		}
		seen[at] = true
		record, err := r.scheduleAt(at)
		if err != nil {
			return err
		}
		if record == nil || record.Stopped || r.query().MayRead(at) != nil {
			continue
		}
		if err := r.checkRenamedAddress(at, record.Settings); err != nil {
			return err
		}
		obstacle, err := r.rotations.AddressObstacle(r.callAbout(at))
		if err != nil {
			return err
		}
		if obstacle != "" {
			r.notes = append(r.notes, record.Settings.Name+" is not rotated from now on: "+obstacle)
		}
	}
	return nil
}

func (c config) editAdvice(name string) string {
	return "'" + c.scope().Command("env list --show") + "' prints the text for '" + c.scope().Command("env set --ref %s", name) + "'"
}
