package checklist

import (
	"cmp"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// maxMissing is how many missing things a step names.
const maxMissing = 20

// definition is a step of the rollout.
type definition struct {
	name, title, unit string
	// empty is what is missing if there is nothing to check, and first the command for that.
	empty, first string
	// everywhere says that the step needs the contents of every namespace.
	everywhere bool
	run        func(*check, step) error
}

const noSecret, importSecrets = "no secret is stored", "conclave import --help"

var definitions = []definition{
	{
		name: "inventory", title: "Inventory", unit: "sources are scanned and have no open finding",
		empty: "no source is registered", first: "conclave findings source create NAME --owner TEAM",
		everywhere: true, run: (*check).inventory,
	},
	{
		name: "classify", title: "Classify", unit: "secrets have an owner and a sensitivity",
		empty: noSecret, first: importSecrets, everywhere: true, run: (*check).classify,
	},
	{
		name: "environments", title: "Policies per environment", unit: "secrets and identities are in one environment",
		empty: noSecret, first: importSecrets, everywhere: true, run: (*check).environments,
	},
	{
		name: "machine-identities", title: "Machine identities", unit: "service credentials are limited and not shared",
		empty: "no service has an identity", first: "conclave app create --help", everywhere: true, run: (*check).machines,
	},
	{name: "siem", title: "Audit to the SIEM", unit: "nodes deliver their whole audit log", run: (*check).siem},
	{
		name: "ci-scanning", title: "Pre-commit hooks and CI scanning", unit: "repositories are scanned in CI",
		empty: "no source has reported a Git repository", first: "conclave scan --git --report SOURCE",
		everywhere: true, run: (*check).ci,
	},
	{
		name: "rotation", title: "Rotation schedules", unit: "secrets are rotated on schedule or exempt",
		empty: noSecret, first: importSecrets, everywhere: true, run: (*check).rotation,
	},
	{name: "revocation", title: "Emergency revocation", unit: "drills have passed within the interval", run: (*check).drill},
	{name: "sign-off", title: "Compliance sign-off", unit: "current evidence packs are signed off", run: (*check).signOff},
}

func (d *definition) evaluate(c *check) (*conclavev1.ChecklistStep, error) {
	s := step{ChecklistStep: &conclavev1.ChecklistStep{Name: d.name, Title: d.title, Unit: d.unit}}
	err := d.run(c, s)
	if s.Total == 0 {
		s.lack(d.first, "%s", d.empty)
	}
	if d.everywhere {
		for _, name := range c.Closed {
			s.lack("conclave namespace list", "the namespace %s is sealed or locked, and cannot be checked", name)
		}
	}
	s.Done = s.MissingCount == 0
	return s.ChecklistStep, err
}

// step collects the result of a definition.
type step struct {
	*conclavev1.ChecklistStep
	namespace string
}

// in returns the step for the objects and commands of a namespace.
func (s step) in(namespace string) step { return step{s.ChecklistStep, namespace} }

// pass counts objects that are in order.
func (s step) pass(n int) {
	s.Count += uint32(n)
	s.Total += uint32(n)
}

// fail counts an object that is not in order.
func (s step) fail(command, format string, args ...any) {
	s.Total++
	s.lack(command, format, args...)
}

// failUnnamed counts objects that are not in order, once the step has named maxMissing.
func (s step) failUnnamed(n int) {
	s.Total += uint32(n)
	s.MissingCount += uint32(n)
}

// lack notes what is missing without counting an object.
func (s step) lack(command, format string, args ...any) {
	if s.MissingCount++; s.MissingCount > maxMissing {
		return
	}
	text, command := inNamespace(s.namespace, fmt.Sprintf(format, args...), command)
	s.Missing, s.Next = append(s.Missing, text), cmp.Or(s.Next, command)
}

func inNamespace(namespace, text, command string) (string, string) {
	if namespace == "" {
		return text, command
	}
	return text + " (namespace " + namespace + ")", command + " --namespace " + advice.Quote(namespace)
}

func (s step) note(format string, args ...any) {
	s.Notes = append(s.Notes, fmt.Sprintf(format, args...))
}
