package export

import "github.com/conclave-secrets/conclave/engine"

// Undeclared returns the kinds without a rule, and the rules without a kind.
func (e *Exporter) Undeclared() (problems []string) {
	compare := func(owner string, kinds engine.Kinds, rules rules) {
		declared := map[string]bool{}
		for _, k := range kinds {
			if declared[k.Pattern] = true; rules[k.Pattern] == nil {
				problems = append(problems, owner+" has no rule for "+k.Pattern)
			}
		}
		for pattern := range rules {
			if !declared[pattern] {
				problems = append(problems, owner+" no longer stores "+pattern)
			}
		}
	}
	compare("core", e.core.Kinds(), coreRules)
	for name, m := range e.services.Mounts.Engines {
		compare(name, m.Records, engineRules[name])
	}
	for name, m := range e.services.Mounts.Methods {
		compare("auth/"+name, m.Records, methodRules[name])
	}
	return problems
}
