package aws

import (
	"cmp"
	"errors"
	"time"

	"github.com/conclave-secrets/conclave/engine/nametemplate"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	maxName         = 64
	defaultTemplate = `conclave-{{printf "%s-%s" .DisplayName .PolicyName | truncate 34}}-{{random 20}}`
)

var (
	iamName   = lazyregexp.New(`^[\w+=,.@-]{1,64}$`)
	notInName = lazyregexp.New(`[^\w+=,.@-]`)
)

// newName returns the name of an IAM user or a session.
func newName(template, caller, role string, now time.Time) (string, error) {
	data := struct{ Type, DisplayName, PolicyName string }{"IAM", notInName.ReplaceAllString(cmp.Or(caller, "token"), "_"), role}
	name, err := nametemplate.Render("username_template", cmp.Or(template, defaultTemplate), data, 1024, now)
	if errors.Is(err, nametemplate.ErrExecute) || err == nil && !iamName.MatchString(name) {
		err = invalid("username_template can use .DisplayName, .PolicyName and .Type, and must generate 1 to 64 letters, digits and + = , . @ _ -")
	}
	return name, err
}

// checkTemplate requires names that differ at the same instant. After a crash, the name is all that
// identifies a user that has to be deleted.
func checkTemplate(template string) error {
	first, err := newName(template, "", "role", time.Unix(0, 0))
	for range 8 {
		if next, _ := newName(template, "", "role", time.Unix(0, 0)); err != nil || next != first {
			return err
		}
	}
	return invalid("username_template can generate the same name twice; add {{random 20}} to it")
}
